//! The table of functions. Their names, parameters and groups are those of graphite-web.

use super::filter::Order;
use super::{Function, buckets, combine, filter, names, transform, windows};
use crate::arguments::{Fallback, Parameter, Type};
use crate::number::round_to_millionths;
use crate::reducer::{CONSOLIDATIONS, Reducer};

const LIST: Parameter = Parameter::new("seriesList", Type::SeriesList);
const LISTS: Parameter = Parameter::new("seriesLists", Type::SeriesList).multiple();
const FUNC: Parameter = Parameter::new("func", Type::Aggregation);
const CALLBACK: Parameter = Parameter::new("callback", Type::Callback);
const NODES: Parameter = Parameter::new("nodes", Type::NodeOrTag).multiple();
const POSITIONS: Parameter = Parameter::new("position", Type::Node).multiple().optional();
const N: Parameter = Parameter::new("n", Type::Float);
const PERCENT: Parameter = Parameter::new("n", Type::Percent);
const COUNT: Parameter = Parameter::new("n", Type::Integer);
const FACTOR: Parameter = Parameter::new("factor", Type::Float);
const PATTERN: Parameter = Parameter::new("pattern", Type::Text);
const INTERVAL: Parameter = Parameter::new("intervalString", Type::Interval);
const WINDOW: Parameter = Parameter::new("windowSize", Type::PointsOrInterval);
const MAX_VALUE: Parameter = Parameter::new("maxValue", Type::Float).optional();
const MIN_VALUE: Parameter = Parameter::new("minValue", Type::Float).optional();
const X_FILES_FACTOR: Parameter = Parameter::new("xFilesFactor", Type::Float).optional();

const fn flag(name: &'static str, default: bool) -> Parameter {
    Parameter::new(name, Type::Boolean).or(Fallback::Boolean(default))
}

/// The functions by group.
pub(crate) const FUNCTIONS: &[(&str, &[Function])] = &[
    ("Combine", COMBINE),
    ("Transform", TRANSFORM),
    ("Calculate", CALCULATE),
    ("Filter Data", FILTER_DATA),
    ("Filter Series", FILTER_SERIES),
    ("Sorting", SORTING),
    ("Alias", ALIAS),
    ("Special", SPECIAL),
    ("Graph", GRAPH),
];

const COMBINE: &[Function] = &[
        Function::new("aggregate", &[LIST, FUNC, X_FILES_FACTOR], "Combines the series with an aggregation.", combine::aggregate),
        Function::new("sumSeries", &[LISTS], "Adds the series.", combine::across).also("sum"),
        Function::new("averageSeries", &[LISTS], "Averages the series.", combine::across).also("avg"),
        Function::new("minSeries", &[LISTS], "Takes the least value of the series.", combine::across),
        Function::new("maxSeries", &[LISTS], "Takes the greatest value of the series.", combine::across),
        Function::new("diffSeries", &[LISTS], "Subtracts the other series from the first.", combine::across),
        Function::new("stddevSeries", &[LISTS], "Takes the standard deviation of the series.", combine::across),
        Function::new("rangeOfSeries", &[LISTS], "Subtracts the least value of the series from the greatest.", combine::across),
        Function::new("multiplySeries", &[LISTS], "Multiplies the series. A null makes the product null.", combine::multiply),
        Function::new("countSeries", &[LISTS.optional()], "Counts the series, also where they are null.", combine::count),
        Function::new("percentileOfSeries", &[LIST, PERCENT, flag("interpolate", false)], "Takes a percentile of the series.", combine::percentile_across),
        Function::new("divideSeries", &[Parameter::new("dividendSeriesList", Type::SeriesList), Parameter::new("divisorSeries", Type::SeriesList)], "Divides each series by one series. A divisor of 0 gives null.", combine::divide),
        Function::new("divideSeriesLists", &[Parameter::new("dividendSeriesList", Type::SeriesList), Parameter::new("divisorSeriesList", Type::SeriesList)], "Divides each series by the one at the same position of the second list.", combine::divide_lists),
        Function::new("asPercent", &[LIST, Parameter::new("total", Type::SeriesOrNumber).optional(), NODES.optional()], "Gives each series as a percentage of a total, by default their sum. With nodes, each group has its own total.", combine::as_percent).also("pct"),
        Function::new("group", &[LISTS.optional()], "Joins lists of series.", |call| call.input()),
        Function::new("aggregateWithWildcards", &[LIST, FUNC, POSITIONS], "Combines the series whose names differ only in the given nodes.", |call| combine::without_nodes(call, call.arguments.text(1), 2)),
        Function::new("sumSeriesWithWildcards", &[LIST, POSITIONS], "Adds the series whose names differ only in the given nodes.", |call| combine::without_nodes(call, "sum", 1)),
        Function::new("averageSeriesWithWildcards", &[LIST, POSITIONS], "Averages the series whose names differ only in the given nodes.", |call| combine::without_nodes(call, "average", 1)),
        Function::new("multiplySeriesWithWildcards", &[LIST, POSITIONS], "Multiplies the series whose names differ only in the given nodes.", |call| combine::without_nodes(call, "multiply", 1)),
        Function::new("groupByNode", &[LIST, Parameter::new("nodeNum", Type::NodeOrTag), CALLBACK.or(Fallback::Text("average"))], "Combines the series that have the same node.", |call| combine::by_nodes(call, 1, 2)),
        Function::new("groupByNodes", &[LIST, CALLBACK, NODES.optional()], "Combines the series that have the same nodes.", |call| combine::by_nodes(call, 2, 1)),
        Function::new("groupByTags", &[LIST, CALLBACK, Parameter::new("tags", Type::Tag).multiple()], "Combines the series that have the same values of the tags.", combine::by_tags),
];

const TRANSFORM: &[Function] = &[
    Function::new("scale", &[LIST, FACTOR], "Multiplies each value by a number.", |call| {
        transform::binary(call, |value, factor| value * factor)
    }),
    Function::new("offset", &[LIST, FACTOR], "Adds a number to each value.", |call| {
        transform::binary(call, |value, term| value + term)
    }),
    Function::new(
        "scaleToSeconds",
        &[LIST, Parameter::new("seconds", Type::Float)],
        "Converts values per step into values per number of seconds.",
        transform::scale_to_seconds,
    ),
    Function::new("absolute", &[LIST], "Removes the sign of each value.", |call| {
        transform::unary(call, f64::abs)
    }),
    Function::new("invert", &[LIST], "Takes the reciprocal of each value, or null for 0.", |call| {
        transform::unary(call, |value| if value == 0.0 { f64::NAN } else { 1.0 / value })
    }),
    Function::new("isNonNull", &[LIST], "Replaces each value with 1, and each null with 0.", |call| {
        transform::unary(call, |value| f64::from(!value.is_nan()))
    }),
    Function::new(
        "transformNull",
        &[
            LIST,
            Parameter::new("default", Type::Float).or(Fallback::Integer(0)),
            Parameter::new("referenceSeries", Type::SeriesList).optional(),
        ],
        "Replaces nulls with a number, optionally only where a reference series has a value.",
        transform::transform_null,
    ),
    Function::new(
        "keepLastValue",
        &[LIST, Parameter::new("limit", Type::IntegerOrInfinity).optional()],
        "Repeats the last value through gaps of at most `limit` points.",
        transform::keep_last_value,
    ),
    Function::new(
        "derivative",
        &[LIST],
        "Subtracts the previous value from each value.",
        transform::derivative,
    ),
    Function::new(
        "nonNegativeDerivative",
        &[LIST, MAX_VALUE, MIN_VALUE],
        "Gives the increase of a counter in each step. A decrease gives null, unless the bounds of the counter are given.",
        |call| transform::increase(call, |increase, _| increase),
    ),
    Function::new(
        "perSecond",
        &[LIST, MAX_VALUE, MIN_VALUE],
        "Like `nonNegativeDerivative`, per second and rounded to six decimal places.",
        |call| transform::increase(call, |increase, step| round_to_millionths(increase / step)),
    ),
    Function::new(
        "integral",
        &[LIST],
        "Adds up the values since the start of the range.",
        transform::integral,
    ),
    Function::new(
        "summarize",
        &[LIST, INTERVAL, FUNC.or(Fallback::Text("sum")), flag("alignToFrom", false)],
        "Combines the values in each interval. Intervals are aligned to the epoch, or to the start of the series.",
        buckets::summarize,
    ),
    Function::new(
        "smartSummarize",
        &[LIST, INTERVAL, FUNC.or(Fallback::Text("sum")), Parameter::new("alignTo", Type::Unit).optional()],
        "Like `summarize`, from the start of the range or of its calendar unit.",
        buckets::smart_summarize,
    ),
    Function::new(
        "hitcount",
        &[LIST, INTERVAL, flag("alignToInterval", false)],
        "Converts values per second into totals for each interval.",
        buckets::hitcount,
    ),
    Function::new(
        "timeShift",
        &[LIST, Parameter::new("timeShift", Type::Interval), flag("resetEnd", true), flag("alignDST", false)],
        "Shows the values of an earlier time, or with `+` of a later one.",
        windows::time_shift,
    )
    .window(),
];

const CALCULATE: &[Function] = &[
    Function::new(
        "movingWindow",
        &[LIST, WINDOW, FUNC.or(Fallback::Text("average")), X_FILES_FACTOR],
        "Combines the window that ends at each point.",
        |call| windows::moving(call, call.arguments.text(2)),
    )
    .window(),
    Function::new(
        "movingAverage",
        &[LIST, WINDOW, X_FILES_FACTOR],
        "Takes the average of the window that ends at each point.",
        |call| windows::moving(call, "average"),
    )
    .window(),
    Function::new(
        "movingMedian",
        &[LIST, WINDOW, X_FILES_FACTOR],
        "Takes the median of the window that ends at each point.",
        |call| windows::moving(call, "median"),
    )
    .window(),
    Function::new(
        "movingSum",
        &[LIST, WINDOW, X_FILES_FACTOR],
        "Takes the sum of the window that ends at each point.",
        |call| windows::moving(call, "sum"),
    )
    .window(),
    Function::new(
        "movingMin",
        &[LIST, WINDOW, X_FILES_FACTOR],
        "Takes the least value of the window that ends at each point.",
        |call| windows::moving(call, "min"),
    )
    .window(),
    Function::new(
        "movingMax",
        &[LIST, WINDOW, X_FILES_FACTOR],
        "Takes the greatest value of the window that ends at each point.",
        |call| windows::moving(call, "max"),
    )
    .window(),
    Function::new(
        "nPercentile",
        &[LIST, PERCENT],
        "Replaces each series with a line at its percentile.",
        transform::percentile_line,
    ),
];

const FILTER_DATA: &[Function] = &[
    Function::new("removeAboveValue", &[LIST, N], "Replaces the values above `n` with null.", |call| {
        transform::remove_values(call, f64::gt, false)
    }),
    Function::new(
        "removeAbovePercentile",
        &[LIST, PERCENT],
        "Replaces the values above a percentile of their series with null.",
        |call| transform::remove_values(call, f64::gt, true),
    ),
    Function::new("removeBelowValue", &[LIST, N], "Replaces the values below `n` with null.", |call| {
        transform::remove_values(call, f64::lt, false)
    }),
    Function::new(
        "removeBelowPercentile",
        &[LIST, PERCENT],
        "Replaces the values below a percentile of their series with null.",
        |call| transform::remove_values(call, f64::lt, true),
    ),
];

const FILTER_SERIES: &[Function] = &[
    Function::new(
        "filterSeries",
        &[
            LIST,
            FUNC,
            Parameter::new("operator", Type::OneOf(filter::OPERATORS)),
            Parameter::new("threshold", Type::Float),
        ],
        "Keeps the series whose aggregate compares with a threshold. Null is less than any number.",
        |call| filter::compare(call, call.reducer(1), call.arguments.text(2)),
    ),
    Function::new("currentAbove", &[LIST, N], "Keeps the series whose last value is above `n`.", |call| {
        filter::compare(call, Reducer::Last, ">")
    }),
    Function::new("currentBelow", &[LIST, N], "Keeps the series whose last value is at most `n`.", |call| {
        filter::compare(call, Reducer::Last, "<=")
    }),
    Function::new("averageAbove", &[LIST, N], "Keeps the series whose average is above `n`.", |call| {
        filter::compare(call, Reducer::Average, ">")
    }),
    Function::new("averageBelow", &[LIST, N], "Keeps the series whose average is at most `n`.", |call| {
        filter::compare(call, Reducer::Average, "<=")
    }),
    Function::new(
        "maximumAbove",
        &[LIST, N],
        "Keeps the series whose greatest value is above `n`.",
        |call| filter::compare(call, Reducer::Max, ">"),
    ),
    Function::new(
        "maximumBelow",
        &[LIST, N],
        "Keeps the series whose greatest value is at most `n`.",
        |call| filter::compare(call, Reducer::Max, "<="),
    ),
    Function::new("minimumAbove", &[LIST, N], "Keeps the series whose least value is above `n`.", |call| {
        filter::compare(call, Reducer::Min, ">")
    }),
    Function::new("minimumBelow", &[LIST, N], "Keeps the series whose least value is at most `n`.", |call| {
        filter::compare(call, Reducer::Min, "<=")
    }),
    Function::new(
        "highest",
        &[LIST, COUNT.or(Fallback::Integer(1)), FUNC.or(Fallback::Text("average"))],
        "Keeps the `n` series with the highest aggregate.",
        |call| filter::first_by(call, call.reducer(2), Order::Descending),
    ),
    Function::new(
        "highestCurrent",
        &[LIST, COUNT],
        "Keeps the `n` series with the highest last value.",
        |call| filter::first_by(call, Reducer::Last, Order::Descending),
    ),
    Function::new(
        "highestAverage",
        &[LIST, COUNT],
        "Keeps the `n` series with the highest average.",
        |call| filter::first_by(call, Reducer::Average, Order::Descending),
    ),
    Function::new("highestMax", &[LIST, COUNT], "Keeps the `n` series with the highest value.", |call| {
        filter::first_by(call, Reducer::Max, Order::Descending)
    }),
    Function::new(
        "lowest",
        &[LIST, COUNT.or(Fallback::Integer(1)), FUNC.or(Fallback::Text("average"))],
        "Keeps the `n` series with the lowest aggregate.",
        |call| filter::first_by(call, call.reducer(2), Order::Ascending),
    ),
    Function::new(
        "lowestCurrent",
        &[LIST, COUNT],
        "Keeps the `n` series with the lowest last value.",
        |call| filter::first_by(call, Reducer::Last, Order::Ascending),
    ),
    Function::new("lowestAverage", &[LIST, COUNT], "Keeps the `n` series with the lowest average.", |call| {
        filter::first_by(call, Reducer::Average, Order::Ascending)
    }),
    Function::new("limit", &[LIST, COUNT], "Keeps the first `n` series.", |call| {
        Ok(filter::limit(call, call.input()?))
    }),
    Function::new(
        "grep",
        &[LIST, PATTERN],
        "Keeps the series whose names have a match of a regular expression.",
        |call| filter::by_name(call, true),
    ),
    Function::new(
        "exclude",
        &[LIST, PATTERN],
        "Removes the series whose names have a match of a regular expression.",
        |call| filter::by_name(call, false),
    ),
    Function::new(
        "removeEmptySeries",
        &[LIST, X_FILES_FACTOR],
        "Removes the series that have only nulls, or too few values.",
        filter::remove_empty,
    ),
];

const SORTING: &[Function] = &[
    Function::new(
        "sortBy",
        &[LIST, FUNC.or(Fallback::Text("average")), flag("reverse", false)],
        "Sorts by an aggregate, lowest first.",
        |call| Ok(filter::sort(call.input()?, call.reducer(1), Order::reversed_if(call.arguments.flag(2)))),
    ),
    Function::new("sortByTotal", &[LIST], "Sorts by the sum, highest first.", |call| {
        Ok(filter::sort(call.input()?, Reducer::Sum, Order::Descending))
    }),
    Function::new("sortByMaxima", &[LIST], "Sorts by the greatest value, highest first.", |call| {
        Ok(filter::sort(call.input()?, Reducer::Max, Order::Descending))
    }),
    Function::new(
        "sortByMinima",
        &[LIST],
        "Sorts by the least value, lowest first, and removes the series without a positive value.",
        filter::sort_by_minima,
    ),
    Function::new(
        "sortByName",
        &[LIST, flag("natural", false), flag("reverse", false)],
        "Sorts by name. In natural order, `a2` precedes `a10`.",
        filter::sort_by_name,
    ),
];

const ALIAS: &[Function] = &[
    Function::new(
        "alias",
        &[LIST, Parameter::new("newName", Type::Text)],
        "Gives all series one name.",
        |call| call.each(|series| series.alias(call.arguments.text(1))),
    ),
    Function::new(
        "aliasByNode",
        &[LIST, NODES],
        "Names each series by nodes of its path, counted from 0, or by tags.",
        names::alias_by_nodes,
    ),
    Function::new(
        "aliasByTags",
        &[LIST, Parameter::new("tags", Type::NodeOrTag).multiple()],
        "Is the same as `aliasByNode`.",
        names::alias_by_nodes,
    ),
    Function::new("aliasByMetric", &[LIST], "Names each series by the last node of its path.", |call| {
        names::keep_nodes(call, -1, 0)
    }),
    Function::new(
        "aliasSub",
        &[LIST, Parameter::new("search", Type::Text), Parameter::new("replace", Type::Text)],
        "Replaces the matches of a regular expression in each name. `\\1` is the first group.",
        names::substitute,
    ),
    Function::new(
        "substr",
        &[
            LIST,
            Parameter::new("start", Type::Node).or(Fallback::Integer(0)),
            Parameter::new("stop", Type::Node).or(Fallback::Integer(0)),
        ],
        "Names each series by its nodes from `start` up to `stop`, or with 0 to the end.",
        |call| names::keep_nodes(call, call.arguments.integer(1), call.arguments.integer(2)),
    ),
];

const SPECIAL: &[Function] = &[
    Function::new(
        "seriesByTag",
        &[Parameter::new("tagExpressions", Type::Text).multiple()],
        "Selects the series that match all expressions, such as `dc=eu`, `dc!=eu`, `dc=~eu` and `dc!=~eu`.",
        filter::by_tags,
    ),
    Function::new(
        "consolidateBy",
        &[LIST, Parameter::new("consolidationFunc", Type::OneOf(CONSOLIDATIONS))],
        "Chooses how points are combined for `maxDataPoints`, for a common step and in downsampled time.",
        |call| transform::consolidate_by(call, call.arguments.text(1)),
    ),
    Function::new("cumulative", &[LIST], "Is the same as `consolidateBy` with `sum`.", |call| {
        transform::consolidate_by(call, "sum")
    }),
    Function::new(
        "constantLine",
        &[Parameter::new("value", Type::Float)],
        "Gives a horizontal line.",
        |call| Ok(vec![transform::constant(call, call.arguments.number(0))?]),
    ),
    Function::new(
        "timeFunction",
        &[
            Parameter::new("name", Type::Text),
            Parameter::new("step", Type::Integer).or(Fallback::Integer(60)),
        ],
        "Gives a series whose values are its times.",
        transform::time,
    )
    .also("time"),
];

const GRAPH: &[Function] = &[
    Function::new(
        "color",
        &[LIST, Parameter::new("theColor", Type::Text)],
        "Has no effect on JSON.",
        |call| call.input(),
    ),
    Function::new("alpha", &[LIST, Parameter::new("alpha", Type::Float)], "Has no effect on JSON.", |call| {
        call.input()
    }),
    Function::new(
        "lineWidth",
        &[LIST, Parameter::new("width", Type::Float)],
        "Has no effect on JSON.",
        |call| call.input(),
    ),
    Function::new(
        "dashed",
        &[LIST, Parameter::new("dashLength", Type::IntegerOrInfinity).or(Fallback::Integer(5))],
        "Changes only the names.",
        |call| names::mark(call, Some(1)),
    ),
    Function::new("secondYAxis", &[LIST], "Changes only the names.", |call| names::mark(call, None)),
    Function::new("drawAsInfinite", &[LIST], "Changes only the names.", |call| names::mark(call, None)),
];

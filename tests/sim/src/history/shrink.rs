//! Reduces a failing script to the steps that matter.

use super::script::{Cluster, Script, Step};
use crate::Report;
use crate::suite::guard;

/// Returns the name and the message of the failure that a script shows.
fn failure(script: &Script) -> Option<(String, String)> {
    let Report { problem, violation, .. } = guard(0, || super::run(script, false));
    let violation = violation?;
    Some((
        problem.map_or(format!("{:?}", violation.check), |problem| format!("{problem:?}")),
        violation.to_string(),
    ))
}

/// Shrinks a script that fails. Also returns the description of the failure.
pub fn shrink(script: Script) -> Option<(Script, String)> {
    let (name, _) = failure(&script)?;
    let message = |script: &Script| Some(failure(script).filter(|(other, _)| *other == name)?.1);
    let script = reduce(script, |script| message(script).is_some());
    let message = message(&script)?;
    Some((script, message))
}

/// Returns a script that still `fails`, and from which no single step can be removed.
fn reduce(mut script: Script, fails: impl Fn(&Script) -> bool) -> Script {
    let adopt = |script: &mut Script, smaller: Script| {
        let is_better = smaller != *script && fails(&smaller);
        if is_better {
            *script = smaller;
        }
        is_better
    };
    let mut size = script.steps.len();
    loop {
        let before = script.clone();
        for nodes in [1, 3, usize::MAX] {
            let cluster = Cluster { nodes: nodes.min(script.cluster.nodes), rough: false, ..script.cluster };
            let mut steps = script.steps.clone();
            steps.iter_mut().flat_map(Step::nodes_mut).for_each(|node| *node %= cluster.nodes);
            adopt(&mut script, Script { cluster, steps });
        }
        size = (size / 2).max(1);
        for start in (0..script.steps.len()).step_by(size).rev() {
            let mut smaller = script.clone();
            smaller.steps.drain(start..script.steps.len().min(start + size));
            adopt(&mut script, smaller);
        }
        for index in (0..script.steps.len()).filter(|_| size == 1) {
            let mut smaller = script.clone();
            if let Step::Write { series, import, .. } = &mut smaller.steps[index] {
                *series = 1;
                *import = false;
                adopt(&mut script, smaller);
            }
        }
        if size == 1 && script == before {
            return script;
        }
    }
}

// The horizons of a namespace's rollups, the preview of new rules, and suggestions for more.

import type { RolledUp, RollupPreview, RollupSuggestion } from "../../api/types";
import { bytes, count, plural } from "../../lib/format";
import { Card } from "../../parts/Card";
import { Notice } from "../../parts/Notice";
import { Table } from "../../parts/Table";

export function RolledUpTimes({ times }: { times: RolledUp[] }) {
  return (
    <Table
      label="Raw samples that rollups have replaced"
      rows={times}
      columns={[
        {
          title: "Rollup",
          cell: (row) => <span class="series">{row.rule + (row.is_former ? " (former)" : "")}</span>,
        },
        { title: "Interval", cell: (row) => row.interval },
        { title: "Replaces from", cell: (row) => row.after },
        { title: "Up to", cell: (row) => row.until },
      ]}
    />
  );
}

function List({ title, items }: { title: string; items: string[] }) {
  if (items.length === 0) return null;
  return (
    <Notice tone="warn" title={title}>
      {items.map((item) => (
        <div class="series">{item}</div>
      ))}
    </Notice>
  );
}

export function RollupEffects({ previews }: { previews: RollupPreview[] }) {
  const all = (list: (preview: RollupPreview) => string[]) => [...new Set(previews.flatMap(list))];
  return (
    <>
      <Table
        label="Effect of the rollups"
        rows={previews}
        columns={[
          { title: "Rollup", cell: (row) => <span class="series">{row.rule}</span> },
          { title: "Series", numeric: true, cell: (row) => `${count(row.series)} → ${count(row.groups)}` },
          {
            title: "Size of a day",
            numeric: true,
            cell: (row) => `${bytes(row.bytes_before)} → ${bytes(row.bytes_after)}`,
          },
        ]}
      />
      {previews.flatMap((row) =>
        row.warnings.map((warning) => (
          <Notice tone="warn">
            <code>{row.rule}</code>: {warning}.
          </Notice>
        )),
      )}
      <List title="These rules would fail." items={all((row) => row.failing_rules)} />
      <List
        title="These queries would have no data beyond keep_raw."
        items={all((row) => row.unanswered_queries)}
      />
    </>
  );
}

export function RollupSuggestions({ name, suggestions }: { name: string; suggestions: RollupSuggestion[] }) {
  return (
    <Card
      title={`Suggested rollups for ${name}`}
      aside={<small>{plural(suggestions.length, "metric")}</small>}
      isFolded
    >
      <Table
        label="Suggested rollups"
        rows={suggestions}
        columns={[
          { title: "Metric", cell: (row) => <span class="series">{row.metric}</span> },
          { title: "Without", cell: (row) => row.without.join(", ") },
          { title: "Series", numeric: true, cell: (row) => count(row.series) },
          { title: "Groups", numeric: true, cell: (row) => count(row.groups) },
        ]}
      />
    </Card>
  );
}

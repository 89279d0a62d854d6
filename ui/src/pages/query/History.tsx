import { useEffect, useState } from "preact/hooks";
import { useStored } from "../../lib/stored";
import { matches, Search } from "../../parts/controls";
import { Dialog } from "../../parts/Dialog";
import { Table } from "../../parts/Table";

const ENTRIES_MAX = 100;

/** Records the expressions run in this browser, and lets the user pick one again. */
export function History({
  current,
  onChoose,
}: {
  current: string[];
  onChoose: (expression: string) => void;
}) {
  const [entries, store] = useStored<string[]>("history", []);
  const [open, setOpen] = useState(false);
  const [search, setSearch] = useState("");
  useEffect(() => {
    store([...new Set([...current, ...entries])].filter(Boolean).slice(0, ENTRIES_MAX));
  }, [JSON.stringify(current)]);
  const choose = (entry: string) => {
    setOpen(false);
    onChoose(entry);
  };
  return (
    <>
      <button onClick={() => setOpen(true)}>History</button>
      {open && (
        <Dialog
          title="History"
          onClose={() => setOpen(false)}
          action={<button onClick={() => store([])}>Clear history</button>}
        >
          <Search label="Search history" value={search} onInput={setSearch} />
          <Table
            label="History"
            pageSize={12}
            rows={entries.filter((entry) => matches(entry, search))}
            columns={[
              {
                title: "Expression",
                cell: (entry) => (
                  <button class="legend series" onClick={() => choose(entry)}>
                    {entry}
                  </button>
                ),
              },
            ]}
          />
        </Dialog>
      )}
    </>
  );
}

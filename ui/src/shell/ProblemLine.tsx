import type { Member, Problem } from "../api/types";
import { plural } from "../lib/format";
import { Prose } from "../parts/Notice";
import { isCurrent, ProblemList, titleOf, toneOf } from "../parts/ProblemList";

/** One line with the number of current problems and the worst of them, which opens into the list of all. */
export function ProblemLine({ problems, members }: { problems: Problem[]; members?: Member[] }) {
  const current = problems.filter(isCurrent);
  const [worst] = current;
  if (!worst) return null;
  return (
    <section class={`problems notice ${toneOf(worst)}`} aria-label="Problems">
      <details>
        <summary>
          <strong>{plural(current.length, "problem")}</strong>{" "}
          <span class="worst">
            {titleOf(worst)}
            {worst.namespace && (
              <>
                {" "}
                in <bdi>{worst.namespace}</bdi>
              </>
            )}
            : <Prose text={worst.cause} />
          </span>
        </summary>
        <div role="group" aria-label="All problems" tabIndex={0}>
          <ProblemList problems={problems} members={members} />
        </div>
      </details>
    </section>
  );
}

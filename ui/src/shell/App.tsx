import { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { BASE, NAMESPACE } from "../api/client";
import { elapsed, shortIds } from "../lib/format";
import { MANUAL } from "../lib/manual";
import { link, useRoute } from "../lib/route";
import { Dark, useTheme } from "../lib/theme";
import { Failure } from "../parts/Notice";
import { currentNamespace, NamespacePicker } from "./NamespacePicker";
import { NodeNotice, StartupCard } from "./NodeNotices";
import { PAGES } from "./pages";
import { ProblemLine } from "./ProblemLine";
import { Shortcuts } from "./Shortcuts";
import { badgeOf, useStatus, verdictOf } from "./status";
import { IsAdmin, UserButton, useUser } from "./user";

export function App() {
  const { page, params } = useRoute();
  const theme = useTheme();
  const { user, isAdmin, isKnown } = useUser();
  const isBound = !!user?.namespaces;
  const polled = useStatus(isBound);
  // A team is refused the status of the cluster, which is requested until the user is known.
  const status = isKnown ? polled : { data: polled.data, error: undefined };
  // Folding hides the menu, but only in a narrow window.
  const [isFolded, setFolded] = useState(true);
  const [crash, clearCrash] = useErrorBoundary();
  const { node, cluster, problems } = status.data ?? {};
  const verdict = verdictOf(status);
  const badge = badgeOf(status);
  const pages = PAGES.filter(({ Page }) => Page || !isBound);
  const current = pages.find(({ path }) => path === page);
  const isOpen = isBound || !!cluster;
  const members = cluster?.nodes;
  const pageProps = { params, user, problems, members, namespace: currentNamespace(user?.namespaces) };

  // Menu links restore each page's last URL, so that visiting another page does not discard a query.
  const visited = useRef(new Map<string, string>()).current;
  visited.set(page, link(page, {}, params));
  const addressOf = (path: string) => visited.get(path) ?? link(path);

  useEffect(clearCrash, [page]);
  useLayoutEffect(() => {
    if (isOpen && !current) location.replace(link(isBound || cluster?.has_data ? "query" : "start"));
  }, [isOpen, cluster, current]);
  // Put the verdict first, so that it is visible on a background tab.
  useLayoutEffect(() => {
    document.title = [badge.text, current?.title, NAMESPACE, "Sarsen"].filter(Boolean).join(" · ");
  }, [badge.text, current]);

  return (
    <Dark.Provider value={theme.dark}>
      <header class={isFolded ? "top folded" : "top"}>
        <a class={badge.hasProblems ? "brand short" : "brand"} href="#/">
          <img src={`${BASE}/ui/icon.svg`} alt="" width="24" height="24" />
          Sarsen
        </a>
        <button class="fold" aria-expanded={!isFolded} onClick={() => setFolded(!isFolded)}>
          Menu
        </button>
        <nav aria-label="Pages">
          {pages
            .filter(({ isInFooter }) => !isInFooter)
            .map(({ path, title }) => (
              <a
                href={addressOf(path)}
                aria-current={path === page ? "page" : undefined}
                onClick={() => setFolded(true)}
              >
                {title}
              </a>
            ))}
        </nav>
        {badge.text && (
          <a class={`badge dot ${badge.tone}`} href={link(isBound ? "start" : "cluster")} aria-live="polite">
            {badge.text}
          </a>
        )}
        <div class="row">
          {user && <NamespacePicker bound={user.namespaces} />}
          {user && <UserButton user={user} />}
          <button class="quiet" onClick={theme.toggle}>
            {theme.dark ? "Light" : "Dark"}
          </button>
          <Shortcuts addressOf={addressOf} />
        </div>
      </header>
      <main class={status.error ? "stack stale" : "stack"}>
        <h1 class="unseen">{current?.title ?? "Sarsen"}</h1>
        <NodeNotice status={status} />
        <ProblemLine problems={problems ?? []} members={members} />
        <Failure error={crash} />
        {node && !cluster && <StartupCard node={node} />}
        {isOpen && current && !crash && (
          <IsAdmin.Provider value={isAdmin}>
            {current.Page && <current.Page node={node} {...pageProps} />}
            {current.ClusterPage && node && cluster && (
              <current.ClusterPage node={node} cluster={cluster} verdict={verdict} {...pageProps} />
            )}
          </IsAdmin.Provider>
        )}
      </main>
      <footer>
        {node && (
          <>
            Sarsen {node.version} · node {shortIds(node.node ?? "–")} · up for{" "}
            {elapsed(node.uptimeSeconds || 1)} · <a href={link("configuration")}>Configuration</a> ·{" "}
          </>
        )}
        <a href={MANUAL} rel="noreferrer">
          Manual
        </a>{" "}
        · <a href={`${BASE}/ui/licenses.txt`}>Licences</a>
      </footer>
    </Dark.Provider>
  );
}

import { ActivityPage } from "../pages/ActivityPage";
import { CardinalityPage } from "../pages/CardinalityPage";
import { ClusterPage } from "../pages/cluster/ClusterPage";
import { ConfigurationPage } from "../pages/ConfigurationPage";
import { ExplorePage } from "../pages/explore/ExplorePage";
import { JobsPage } from "../pages/cluster/JobsPage";
import { NamespacesPage } from "../pages/namespaces/NamespacesPage";
import { QueryPage } from "../pages/query/QueryPage";
import { RulesPage } from "../pages/rules/RulesPage";
import { StartPage } from "../pages/start/StartPage";

/** All pages, in menu order. Pressing `g` and then `key` opens a page. A `ClusterPage` needs unbound credentials. */
export const PAGES = [
  { path: "query", title: "Query", key: "q", Page: QueryPage },
  { path: "explore", title: "Explore", key: "e", Page: ExplorePage },
  { path: "cardinality", title: "Cardinality", key: "y", Page: CardinalityPage },
  { path: "alerts", title: "Alerts", key: "r", Page: RulesPage },
  { path: "cluster", title: "Cluster", key: "c", ClusterPage },
  { path: "jobs", title: "Jobs", key: "j", ClusterPage: JobsPage },
  { path: "activity", title: "Activity", key: "a", Page: ActivityPage },
  { path: "namespaces", title: "Namespaces", key: "n", Page: NamespacesPage },
  { path: "start", title: "Send data", key: "s", Page: StartPage },
  {
    path: "configuration",
    title: "Configuration",
    key: "o",
    ClusterPage: ConfigurationPage,
    isInFooter: true,
  },
];

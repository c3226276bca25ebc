/** What this node can serve, in `/metrics`. The alerts for outages rely on these. */
import type { ClusterStatus } from "../../../../services/api.ts";
import type { Page } from "./page.ts";

export interface Availability {
  readonly isReady: boolean;
  readonly isDrained: boolean;
  readonly status: ClusterStatus;
}

export function writeAvailability(page: Page, { isReady, isDrained, status }: Availability): void {
  page.gauge("carillon_ready", "1 while /readyz succeeds.", isReady);
  page.gauge(
    "carillon_restoring",
    "1 while some data is closed for a restore.",
    status.restoring !== undefined,
  );
  page.gauge("carillon_drained", "1 while an operator has drained this node.", isDrained);
  page.gauge(
    "carillon_other_cluster_peers",
    "Peers that are refused because they belong to another cluster.",
    status.nodes.filter(({ otherCluster }) => otherCluster).length,
  );
  // Includes the groups that this node does not host, because a dead region cannot report itself.
  page.each(status.groups.concat(status.configurationGroup ?? []), ({ name }) => ({ group: name })).gauge(
    "carillon_group_unavailable",
    "1 while this node knows no coordinator of the group, which may be in another region.",
    ({ coordinator }) => coordinator === null,
  );
}

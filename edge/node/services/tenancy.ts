/** The calls for tenants of an embedded node. They are audited as root's. */
import type { Placement, PrefixErasing } from "../../../services/api.ts";
import { adminGrants } from "../../access/rights.ts";
import { localErase } from "../../admin/erase.ts";
import type { AdminSources } from "../../admin/local.ts";
import { localPlacement } from "../../admin/placement.ts";
import { checkedErase } from "../../library/erase.ts";
import { checkedPlacement } from "../../library/placement.ts";
import { rootName } from "../../security/credentials/record.ts";

export function embeddedTenancy(sources: Pick<AdminSources, "cluster" | "audit">): Placement & PrefixErasing {
  const root = { name: rootName, grants: adminGrants };
  return {
    ...checkedPlacement(localPlacement(sources, root)),
    erase: checkedErase(localErase(sources, root)),
  };
}

/** The calls of operators. Most of their arguments have schemas, which makes them the largest part of the client. */
import type { Extensions } from "../../services/api.ts";
import type { Admin } from "../admin/api.ts";
import { validated } from "../library/validated_admin.ts";
import { remoteAdmin } from "./admin.ts";
import { remoteErase } from "./erase.ts";
import { remoteErasing } from "./erasure.ts";
import { remoteInventory } from "./inventory.ts";
import { remotePlacement } from "./placement.ts";
import type { Transport } from "./transport.ts";

export { remotePurge } from "./purge.ts";
export { remoteRevert } from "./revert.ts";

/** `admin` has another `usage`. */
export type Management = Admin & Omit<Extensions, "usage"> & { readonly prefixUsage: Extensions["usage"] };

export function managementOf(transport: Transport): Management {
  const { usage: prefixUsage, ...listings } = remoteInventory(transport);
  return {
    ...validated(remoteAdmin(transport)),
    ...remotePlacement(transport),
    ...remoteErasing(transport),
    erase: remoteErase(transport),
    prefixUsage,
    ...listings,
  };
}

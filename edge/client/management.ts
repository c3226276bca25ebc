/** The calls whose arguments have schemas, which makes them the largest part of the client. */
import type { Placement } from "../../services/api.ts";
import type { Admin } from "../admin/api.ts";
import { validated } from "../library/validated_admin.ts";
import { remoteAdmin } from "./admin.ts";
import { remotePlacement } from "./placement.ts";
import type { Transport } from "./transport.ts";

export function managementOf(transport: Transport): Admin & Placement {
  return { ...validated(remoteAdmin(transport)), ...remotePlacement(transport) };
}

/** A record of the audit trail, as it is stored and sent over HTTP. It never contains a token, hash or invitation. */
import { about, maybe, object, one, type Static, text } from "../../util/schema.ts";

export const auditPageMax = 1_000;
export const auditIdPattern = /^[0-9a-f]{12}-[0-9a-f]{8}$/;

export type AuditRecord = Static<typeof AuditRecord>;
export const AuditRecord = object({
  id: about(text, "Unique, and sorts by `at`."),
  at: about(text, "When the request began, by the clock of `node` (RFC 3339)."),
  node: about(text, "The node that served the request."),
  by: about(text, "The name of a credential, `root`, or `anonymous` at a node without tokens."),
  subject: maybe(text, "The `sub` claim, if the caller sent a JWT."),
  action: about(text, "The name of the `Admin` method, such as `removeNode`."),
  target: about(text, "The node, group, key or credential that the action names; empty if there is none."),
  details: about(text, "The other arguments, as text for people."),
  outcome: about(
    one("applied", "none", "unknown"),
    "`unknown`: the request is still running, has timed out, or its node stopped before it could record the result.",
  ),
  error: maybe(text, "The error code, if the request failed."),
});

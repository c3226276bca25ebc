/** Keeps access tokens off the internet unless they are encrypted. */
import { errorFrom } from "../../core/reasons.ts";

/** Loopback, private, link-local and shared (RFC 6598) addresses, in the form that `URL` gives them. */
const internalAddress =
  /^((0|10|127)(\.\d+){3}|(192\.168|169\.254|172\.(1[6-9]|2\d|3[01])|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7]))(\.\d+){2}|\[(::1?|(f[cd][\da-f]{2}|fe[89ab][\da-f]):.*)\])$/;
/** A single label, or a suffix that public DNS does not have. */
const internalName =
  /^([^.[]+|.*\.(localhost|local|localdomain|internal|svc|lan|home|corp|home\.arpa|test|consul|flycast))\.?$/;

/** Whether a request to this URL may cross the internet unencrypted. */
export function isExposed({ protocol, hostname }: URL): boolean {
  return protocol === "http:" && !internalAddress.test(hostname) && !internalName.test(hostname);
}

/** Throws `config`. `optIn`: how the caller's interface allows it. */
export function refuseExposed(urls: readonly string[], optIn: string = "the option allowHttp: true"): void {
  const exposed = urls.find((url) => isExposed(new URL(url)));
  if (exposed === undefined) return;
  throw errorFrom("config", {
    action: `send an access token to ${new URL(exposed).origin}`,
    text: "it would travel unencrypted, to a host that is not evidently internal",
    remark: `; nothing was sent, so use https://, or pass ${optIn} if the network is private`,
  }, { facts: { parameter: "allowHttp" } });
}

/** Findings about HTTP ports that other machines can reach. They are warnings, since a proxy or firewall may cover them. */
import type { Listener } from "../../access/telemetry.ts";
import { type Finding, type Report, warning } from "./findings.ts";

/** Null if the node reports no HTTP port. */
export function listenerIn(metrics: string): Listener | null {
  const labels = /^carillon_http_listener_info\{(.*)\} 1$/m.exec(metrics)?.[1];
  const has = (name: keyof Listener): boolean => labels!.includes(`${name}="true"`);
  return labels === undefined ? null : { loopback: has("loopback"), tls: has("tls"), token: has("token") };
}

export function exposureFindings(reports: readonly Pick<Report, "name" | "listener">[]): Finding[] {
  const without = (protection: "tls" | "token", text: string, remedy: string): Finding[] => {
    const names = reports.flatMap(({ name, listener }) =>
      listener && !listener.loopback && !listener[protection] ? [name] : []
    );
    const subject = `${names.join(", ")} ${names.length === 1 ? "listens" : "listen"} beyond loopback`;
    return names.length === 0 ? [] : [warning(protection, `${subject} ${text}`, remedy)];
  };
  return [
    ...without(
      "token",
      "without a token: any client that connects can read and write all data, and change the cluster",
      "set listen.token, or listen on 127.0.0.1",
    ),
    ...without(
      "tls",
      "without TLS: tokens and values travel in clear",
      "unless only a TLS proxy can reach the port, set tls.cert and tls.key; see: carillon cert --help",
    ),
  ];
}

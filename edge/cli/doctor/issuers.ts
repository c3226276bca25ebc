/** Findings about the issuers of JWTs. Each node fetches their keys itself, so each is asked. */
import type { IssuerStatus } from "../../access/telemetry.ts";
import { type Finding, fine, type Report, warning, wrong } from "./findings.ts";

export function issuersIn(metrics: string): IssuerStatus[] {
  return Array.from(
    metrics.matchAll(/^carillon_issuer_keys\{issuer="([\w.-]+)",state="(\w+)"\} (\d+)$/gm),
    ([, name, state, keys]) => ({ name: name!, state: state as IssuerStatus["state"], keys: Number(keys) }),
  );
}

/** Nodes with the same finding share one line. */
export function issuerFindings(reports: readonly Pick<Report, "name" | "issuers">[]): Finding[] {
  const found = new Map<string, { readonly finding: Finding; readonly nodes: string[] }>();
  for (const { name, issuers = [] } of reports) {
    for (const finding of issuers.map(findingOf)) {
      const key = `${finding.what} ${finding.text}`;
      found.set(key, { finding, nodes: [...found.get(key)?.nodes ?? [], name] });
    }
  }
  return Array.from(
    found.values(),
    ({ finding, nodes }) =>
      nodes.length === reports.length
        ? finding
        : { ...finding, text: `at ${nodes.join(", ")}: ${finding.text}` },
  );
}

function findingOf({ name, state, keys }: IssuerStatus): Finding {
  const what = `issuer ${name}`;
  const remedy =
    "the node's log has the reason; check tls.ca, the firewall, and the URL in: carillon issuer ls";
  switch (state) {
    case "expired":
      return warning(what, "it has expired, so its JWTs are refused", `carillon token revoke ${name}`);
    case "fetching":
      return warning(what, "its provider has not responded yet", "in a few seconds, run: carillon doctor");
    case "failing":
      return keys === 0
        ? wrong(what, "its keys cannot be fetched, so its JWTs are refused", remedy)
        : warning(
          what,
          "its keys cannot be fetched, so the last ones stay in use, even if withdrawn",
          remedy,
        );
    default:
      return keys > 0 ? fine(what, "its keys are current") : wrong(
        what,
        "its JWKS has no key for its algorithms, so its JWTs are refused",
        "compare the provider's signing keys with: carillon issuer ls --json",
      );
  }
}

/** The terms of a credential, from flags and as text. */
import { CarillonError } from "../../../core/errors.ts";
import { reasonOf } from "../../../core/reasons.ts";
import { grantOfText } from "../../security/credentials/grants.ts";
import { type CredentialTerms, type Grant, readOnlyGrants } from "../../security/credentials/record.ts";
import type { Call } from "../command.ts";

/** The values of `termFlags`. `validMs` is relative, so that the node's clock decides when it ends. */
export function termsOf(
  call: Call,
): Omit<CredentialTerms, "expiresAtMs"> & { readonly validMs: number | undefined } {
  const grants = grantsOf(call);
  if (grants.length === 0) {
    call.fail("it needs --read-only, or at least one of --keys, --logs, --groups and --cluster");
  }
  return {
    grants,
    validMs: call.duration("valid", { minMs: 1 }),
    rate: call.number("rate", { min: 1 }),
    streams: call.number("streams"),
  };
}

function grantsOf(call: Call): readonly Grant[] {
  const cluster = call.choice("cluster", ["observe", "admin"]);
  let grants: Grant[];
  try {
    grants = (["keys", "logs", "groups"] as const).flatMap((kind) =>
      call.all(kind).map((text) => grantOfText(kind, text, `--${kind}`))
    );
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    const invalid = reasonOf(error);
    return call.fail(invalid ? `${invalid.subject}: ${invalid.text}` : error.message);
  }
  if (cluster !== undefined) grants.push({ kind: "cluster", rights: [cluster] });
  if (!call.on("read-only")) return grants;
  // Grants add up, so the combination would read everything, which is rarely what it is meant to say.
  if (grants.length > 0) {
    call.fail("--read-only cannot be combined with other grants; for a prefix, use --keys 'shop/*=read'");
  }
  return readOnlyGrants;
}

export function expiryText({ expiresAtMs }: CredentialTerms): string {
  if (expiresAtMs === undefined) return "never";
  const time = new Date(expiresAtMs).toISOString().replace(/\.\d+Z$/, "Z");
  return expiresAtMs <= Date.now() ? `${time} (expired)` : time;
}

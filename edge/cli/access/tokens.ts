/** carillon token create, ls, show and revoke. */
import { errorFrom } from "../../../core/reasons.ts";
import type { Credential, CredentialList, Identity } from "../../admin/api.ts";
import { grantsText, grantText } from "../../security/credentials/grants.ts";
import { parseName } from "../../security/credentials/parse.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { expiryText, termsOf } from "./terms.ts";

/** Only the token goes to standard output, so that `$(carillon token create …)` captures it. */
export function create(call: Call): Promise<number> {
  const { output } = call;
  const terms = termsOf(call);
  return withNode(call, async ({ admin }) => {
    const created = await admin.createToken(call.operands[0]!, terms, {
      ...timeoutOf(call),
      dryRun: call.on("dry-run"),
      insist: call.on("insist"),
    });
    const described = `${created.name} (${grantsText(created.grants)}; expires ${expiryText(created)})`;
    if (output.format !== "text") await output.json(created);
    else if (created.token === null) {
      await output.note(`Would create token ${described}; nothing was changed`);
    } else {
      await output.line(created.token);
      await output.note(`Created token ${described}. Save it now: it cannot be shown again`);
    }
    return exits.fine;
  });
}

export function list(call: Call): Promise<number> {
  const { output } = call;
  return withNode(call, async ({ admin }) => {
    const all = withKinds(await admin.credentials({ ...timeoutOf(call), local: call.on("local") }));
    if (output.format === "json") await output.json({ credentials: all });
    else if (output.format === "ndjson") { for (const one of all) await output.json(one); }
    else {
      await output.table(
        ["NAME", "KIND", "EXPIRES", "RATE", "STREAMS", "GRANTS"],
        all.map((
          one,
        ) => [
          one.name,
          one.kind,
          expiryText(one),
          one.rate ?? null,
          one.streams ?? null,
          grantsText(one.grants),
        ]),
      );
    }
    return exits.fine;
  });
}

export function show(call: Call): Promise<number> {
  const [name] = call.operands;
  return withNode(call, async ({ admin }) => {
    const shown: Identity & Partial<Pick<Listed, "kind" | "issuer">> = name === undefined
      ? await admin.whoami(timeoutOf(call))
      : withKinds(await admin.credentials(timeoutOf(call))).find((one) => one.name === name) ??
        missing("show", name);
    if (call.output.format !== "text") await call.output.json(shown);
    else {
      const rows: [string, string | number | undefined][] = [
        ["name", shown.name],
        ["kind", shown.kind],
        ["issuer", shown.issuer?.iss],
        ["subject", shown.subject],
        ...shown.grants.map((grant): [string, string] => [grant.kind, grantText(grant)]),
        ["expires", expiryText(shown)],
        ["rate", shown.rate],
        ["streams", shown.streams],
      ];
      await call.output.table(
        ["FIELD", "VALUE"],
        rows.flatMap(([field, value]) => value === undefined ? [] : [[field, value]]),
      );
    }
    return exits.fine;
  });
}

/** An unknown name is an error here, because a misspelled one would leave a leaked token valid. */
export function revoke(call: Call): Promise<number> {
  const name = call.operands[0]!;
  const [subject, dryRun] = [call.text("subject"), call.on("dry-run")];
  return withNode(call, async ({ admin }) => {
    const result = await admin.revokeCredential(name, {
      ...timeoutOf(call),
      ...subject !== undefined && { subject },
      dryRun,
    });
    if (!result.existed) missing("revoke", name);
    const what = subject === undefined
      ? name
      : `the current JWTs of subject ${JSON.stringify(subject)} of ${name}`;
    if (call.output.format !== "text") await call.output.json(result);
    else await call.output.note(dryRun ? `Would revoke ${what}; nothing was changed` : `Revoked ${what}`);
    return exits.fine;
  });
}

type Listed = Credential & { readonly kind: "token" | "issuer" | "configured" };

/** Configured credentials come first, because they take precedence. */
function withKinds({ credentials, configured }: CredentialList): readonly Listed[] {
  return [
    ...configured.map((one): Listed => ({ ...one, kind: "configured" })),
    ...credentials.map((one): Listed => ({ ...one, kind: one.issuer === undefined ? "token" : "issuer" })),
  ];
}

function missing(verb: string, name: string): never {
  throw errorFrom("not-found", {
    action: `${verb} "${parseName(name)}"`,
    text: "there is no such credential",
    next: "carillon token ls",
  });
}

/** carillon token export and import. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Credential } from "../../admin/api.ts";
import { credentialsBodyBytesMax, parseCredentials } from "../../security/credentials/parse.ts";
import { decodeText } from "../../util/text.ts";
import { count } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { bytesOf, nameOf } from "../io/input.ts";

export function exportCredentials(call: Call): Promise<number> {
  return withNode(call, async ({ admin }) => {
    const { credentials } = await admin.credentials({ ...timeoutOf(call), local: call.on("local") });
    if (call.output.format !== "text") await call.output.json({ credentials });
    else {await call.output.line(`{"credentials": [\n${
        credentials.map((one) => JSON.stringify(one)).join(",\n")
      }\n]}`);}
    return exits.fine;
  });
}

export async function importCredentials(call: Call): Promise<number> {
  const options = {
    ...timeoutOf(call),
    existing: call.choice("existing", ["keep", "replace"]),
    dryRun: call.on("dry-run"),
    insist: call.on("insist"),
  };
  const credentials = await credentialsIn(call, call.operands[0]!);
  return await withNode(call, async ({ admin }) => {
    const result = await admin.importCredentials(credentials, options).catch(withAdvice);
    const { length } = result.changed;
    const summary = `${count(length, "credential")}, ${credentials.length - length} unchanged`;
    if (call.output.format !== "text") await call.output.json(result);
    else {await call.output.note(
        options.dryRun ? `Would import ${summary}; nothing was changed` : `Imported ${summary}`,
      );}
    return exits.fine;
  });
}

function withAdvice(error: unknown): never {
  if (!(error instanceof CarillonError) || error.code !== "exists-differently") throw error;
  throw errorFrom(error.code, {
    action: `import credential "${error.facts["credential"]}"`,
    text: "a different one has this name",
    remark: ". Nothing was changed; add --existing keep or --existing replace",
  });
}

async function credentialsIn(call: Call, path: string): Promise<readonly Credential[]> {
  const refuse = (why: string): never => {
    throw errorFrom("bad-request", {
      action: `import ${nameOf(path)}`,
      text: why,
      remark: ". Nothing was changed",
    });
  };
  const decoded = decodeText(await bytesOf(call, path, { bytesMax: credentialsBodyBytesMax, refuse }));
  if ("problem" in decoded) return refuse(decoded.problem);
  let document: { readonly credentials?: unknown } | null;
  try {
    document = JSON.parse(decoded.text);
  } catch {
    // The parser's message would quote the input, which may be a token file.
    return refuse(
      decoded.text.trim() === "" ? "it is empty" : 'it is not JSON, as "carillon token export" prints it',
    );
  }
  return parseCredentials(document?.credentials ?? refuse('it has no field "credentials"'));
}

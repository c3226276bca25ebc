/** The routes of the cluster's configuration, its credentials and its audit trail. Every node serves them itself. */
import { carrying } from "../../../../services/call/effects.ts";
import {
  adminCalls,
  type AdminMethod,
  type Field,
  fieldsOf,
  methodOf,
  optionsAt,
} from "../../../admin/calls.ts";
import { checkValue } from "../../../admin/validate.ts";
import { credentialsBodyBytesMax } from "../../../security/credentials/parse.ts";
import { pathOf } from "../../formats/path.ts";
import { badRequest, quote } from "../../formats/problems.ts";
import { entriesOf, problemOf } from "../../../schema.ts";
import { clusterOperations } from "../api/cluster.ts";
import { credentialSchemas } from "../api/credential_schemas.ts";
import { credentialOperations } from "../api/credentials.ts";
import type { Parameter } from "../api/operation.ts";
import { readObject } from "../body.ts";
import type { Method, ServerContext } from "../context.ts";
import { envelope } from "../negotiate.ts";
import { duration, flagParameter, numberParameter, type Query } from "../params.ts";
import { admittedOf } from "../sessions.ts";

/** An operator needs these on an overloaded node too. */
const exempt: readonly AdminMethod[] = ["config", "recoveryStatus", "whoami", "revokeCredential"];

type Fields = Record<string, unknown>;
type Methods = Record<AdminMethod, (...given: unknown[]) => Promise<object>>;

export function addAdminRoutes(server: ServerContext): void {
  for (const [route, operation] of Object.entries({ ...clusterOperations, ...credentialOperations })) {
    const [verb, path] = route.split(" ") as [Method, string];
    const method = methodOf(route);
    const { parameters, hasBody } = adminCalls[method];
    const status = Number(Object.keys(operation.answers)[0]);
    server.add(verb, path.replace(/\{(\w+)\}/, ":$1"), async ({ request, query, service: { admin } }) => {
      const given: unknown[] = Object.values(parameters).map((schema) => entriesOf(schema) && {});
      for (const field of fieldsOf(method)) {
        const value = field.parameter === null
          ? named(request.url)
          : valueOf(query, field, operation.query![field.parameter]!);
        if (field.isWholeArgument) given[field.at] = value;
        else if (value !== undefined) (given[field.at] as Fields)[field.name] = value;
      }
      const options = given[optionsAt(method)] as Fields;
      if (verb !== "GET") given[optionsAt(method)] = carrying(options, admittedOf(request)?.effects);
      if (hasBody) Object.assign(given, await argumentsInBody(server, request, query, method));
      return envelope("json", status, { ...await (admin as unknown as Methods)[method](...given) });
    }, { exempt: exempt.includes(method) });
  }
}

/** Undefined for an absent parameter, and for a flag that is off. */
function valueOf(query: Query, field: Field, { schema, required }: Parameter): unknown {
  const name = field.parameter!;
  const text = query.get(name);
  if (required && !text) {
    throw badRequest(`Cannot change the cluster: the parameter "${name}" is missing`, { parameter: name });
  }
  if (schema["type"] === "boolean") return flagParameter(query, name) || undefined;
  if (schema["type"] === "integer") {
    return numberParameter(query, name, Number(schema["minimum"]), Number(schema["maximum"]));
  }
  if (text === undefined) return undefined;
  const list = text.split(",").map((item) => item.trim());
  const value = problemOf(field.schema, text) !== null && problemOf(field.schema, list) === null
    ? list
    : text;
  checkValue(field.schema, value, name);
  return value;
}

/** The name in /v1/nodes/{name}…, /v1/groups/{name} and the like. */
function named(url: string): string {
  const raw = pathOf(url).split("/")[3]!;
  try {
    return decodeURIComponent(raw);
  } catch {
    throw badRequest(`Cannot use the name ${quote(raw)}: it is not percent-encoded UTF-8`);
  }
}

/** The administration interface validates the values. */
async function argumentsInBody(
  { limits }: ServerContext,
  request: Request,
  query: Query,
  method: AdminMethod,
): Promise<unknown[]> {
  const timeout = query.get("timeout");
  if (timeout !== undefined) {
    admittedOf(request)!.timeoutMs = duration(timeout, "timeout", 1, limits.timeoutMsMax);
  }
  // `configured` is ignored, so that the response of GET can be sent back as it is.
  const known = Object.keys(credentialSchemas[method === "createToken" ? "NewToken" : "Credentials"].entries);
  const { json } = await readObject(request, known, credentialsBodyBytesMax);
  try {
    const { name, credentials, ...terms } = JSON.parse(new TextDecoder().decode(json));
    return method === "createToken" ? [name, terms] : [credentials];
  } catch {
    // `readObject` does not check nested values.
    throw badRequest("Cannot read the body: it is not valid JSON");
  }
}

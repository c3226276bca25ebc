/** The routes of the cluster's configuration, its credentials and its audit trail. Every node serves them itself. */
import { carrying } from "../../../../services/call/effects.ts";
import { adminCalls, type AdminMethod, fieldsOf, methodOf, optionsAt } from "../../../admin/calls.ts";
import { rangesMaxHeader } from "../../../cluster/document/range_lists.ts";
import { pathOf } from "../../../formats/path.ts";
import { badRequest, quote } from "../../../formats/problems.ts";
import { credentialsBodyBytesMax } from "../../../security/credentials/parse.ts";
import { entriesOf, parse } from "../../../util/schema.ts";
import { abridged } from "../abridged.ts";
import { queryOf } from "../api/admin_query.ts";
import { credentialSchemas } from "../api/credential_schemas.ts";
import type { Operation } from "../api/operation.ts";
import { rangesHeader } from "../api/parameters.ts";
import { readObject } from "../body.ts";
import type { ServerContext } from "../context.ts";
import { duration, type Query } from "../params.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { admittedOf } from "../sessions.ts";

/** An operator needs these on an overloaded node too. */
const exempt: readonly AdminMethod[] = ["config", "recoveryStatus", "unmet", "whoami", "revokeCredential"];

type Fields = Record<string, unknown>;
type Methods = Record<AdminMethod, (...given: unknown[]) => Promise<object>>;

/** A description lists only the parameters that its call does not have. */
export function adminRoutes(descriptions: Readonly<Record<string, Operation>>): Routes {
  return Object.fromEntries(
    Object.entries(descriptions).map(([name, described]) => {
      const method = methodOf(name);
      const status = Number(Object.keys(described.answers)[0]);
      const query = { ...queryOf(name), ...described.query };
      const serve = async (call: RouteCall<Fields>) =>
        call.answer(
          abridged(await run(call, method), call.given[rangesMaxHeader] as number | undefined),
          status,
        );
      const hasRanges = Object.values(described.answers).some(({ body }) =>
        body?.json === "Config" || body?.json === "Usage"
      );
      const headers = { ...described.headers, ...hasRanges && rangesHeader };
      return [name, route({ ...described, query, headers, exempt: exempt.includes(method), serve })];
    }),
  );
}

async function run(call: RouteCall<Fields>, method: AdminMethod): Promise<object> {
  const { server, request, query, service: { admin } } = call;
  const { route, parameters, hasBody } = adminCalls[method];
  const given: unknown[] = Object.values(parameters).map((schema) => entriesOf(schema) && {});
  for (const field of fieldsOf(method)) {
    const value = field.parameter === null ? named(request.url) : call.given[field.parameter];
    if (field.isWholeArgument) given[field.at] = value;
    else if (value !== undefined) (given[field.at] as Fields)[field.name] = value;
  }
  const options = given[optionsAt(method)] as Fields;
  if (!route!.startsWith("GET")) given[optionsAt(method)] = carrying(options, admittedOf(request)?.effects);
  if (hasBody) Object.assign(given, await argumentsInBody(server, request, query, method));
  if (method === "addGroups") given[0] = parse(parameters["groups"]!, given[0], "groups");
  const result = await (admin as unknown as Methods)[method](...given);
  // Every body is an object, so that it can gain fields.
  return method === "balance" ? { regions: result } : result;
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

/** The values are not validated yet. */
async function argumentsInBody(
  { limits }: ServerContext,
  request: Request,
  query: Query,
  method: AdminMethod,
): Promise<unknown[]> {
  const timeout = query.get("timeout");
  if (timeout !== undefined) {
    admittedOf(request)!.setDeadline(duration(timeout, "timeout", 1, limits.timeoutMsMax));
  }
  // `configured` is ignored, so that the response of GET can be sent back as it is.
  const known = method === "addGroups"
    ? ["groups"]
    : Object.keys(credentialSchemas[method === "createToken" ? "NewToken" : "Credentials"].entries);
  const { json } = await readObject(request, known, credentialsBodyBytesMax);
  try {
    const { name, credentials, groups, ...terms } = JSON.parse(new TextDecoder().decode(json));
    return method === "createToken" ? [name, terms] : [groups ?? credentials];
  } catch {
    // `readObject` does not check nested values.
    throw badRequest("Cannot read the body: it is not valid JSON");
  }
}

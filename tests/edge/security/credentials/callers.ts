/** Tokens and requests for the tests of credentials. */
import { grantOfText } from "../../../../edge/security/credentials/grants.ts";
import type { GrantKind } from "../../../../edge/security/credentials/grants.ts";
import type { Grant, LocalCarillon, TokenTerms } from "../../../../mod.ts";

export const root = "root-secret";

/** `grants("keys hits=write", "cluster observe")` */
export function grants(...texts: readonly string[]): Grant[] {
  return texts.map((text) => {
    const space = text.indexOf(" ");
    return grantOfText(text.slice(0, space) as GrantKind, text.slice(space + 1), "a grant");
  });
}

export async function tokenFor(
  { admin }: Pick<LocalCarillon, "admin">,
  name: string,
  texts: readonly string[],
  terms: Partial<TokenTerms> = {},
): Promise<string> {
  return (await admin.createToken(name, { grants: grants(...texts), ...terms })).token!;
}

export type Send = (request: string, body?: string, headers?: Record<string, string>) => Promise<Response>;

/** Sends `"GET /v1/kv/a"` to a node in this process, or to a URL. */
export function sender(node: Pick<LocalCarillon, "fetch"> | string, token: string): Send {
  return async (request, body, headers) => {
    const [method, path] = request.split(" ") as [string, string];
    const init = { method, body: body ?? null, headers: { ...headers, authorization: `Bearer ${token}` } };
    return typeof node === "string"
      ? await fetch(node + path, init)
      : await node.fetch(new Request(`http://localhost${path}`, init));
  };
}

/** The status of a response whose body is of no interest. */
export async function statusOf(sent: Promise<Response>): Promise<number> {
  const response = await sent;
  await response.body?.cancel();
  return response.status;
}

/** Reads an NDJSON stream to its end, and returns the last item. */
export async function lastItem(stream: Response): Promise<unknown> {
  return JSON.parse((await stream.text()).trim().split("\n").at(-1)!);
}

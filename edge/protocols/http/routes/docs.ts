/** /openapi.json describes the HTTP API to programs, and /docs to people. */
import { openApiDocument } from "../api/document.ts";
import type { ServerContext } from "../context.ts";
import { contentSecurityPolicy, page } from "./docs_page.ts";

export function addDocsRoutes(server: ServerContext): void {
  const { access } = server;
  /** By whether the node has tokens, which can change. */
  const documents = new Map<boolean, string>();
  server.addPublic("/openapi.json", async () => {
    const needsToken = access.requiresToken;
    let document = documents.get(needsToken);
    if (document === undefined) {
      const group = await access.exampleGroup();
      document = JSON.stringify(openApiDocument({ version: access.version, group, needsToken })) + "\n";
      documents.set(needsToken, document);
    }
    return { status: 200, headers: { "content-type": "application/json" }, body: document };
  });
  let policy: string | null = null;
  server.addPublic("/docs", async () => {
    policy ??= await contentSecurityPolicy();
    return {
      status: 200,
      headers: {
        "content-type": "text/html; charset=utf-8",
        "content-security-policy": policy,
        "referrer-policy": "no-referrer",
      },
      body: page,
    };
  });
}

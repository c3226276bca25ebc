/** /openapi.json describes the HTTP API to programs, and /docs to people. */
import { openApiDocument } from "../api/document.ts";
import { unguarded } from "../api/failures.ts";
import { type Family, route, type Routes } from "../route.ts";
import { contentSecurityPolicy, page } from "./docs_page.ts";

let policy: string | undefined;

/** `families` returns all routes, including these. */
export function docsRoutes(families: () => readonly Family[]): Routes {
  return {
    "GET /openapi.json": route({
      id: "getDescription",
      summary: "Get the OpenAPI document",
      answers: { 200: { description: "An OpenAPI document.", body: { json: "Document" } } },
      errors: unguarded,
      curl: "curl localhost:4100/openapi.json",
      async serve({ server: { access, documents } }) {
        const needsToken = access.requiresToken;
        let document = documents.get(needsToken);
        if (document === undefined) {
          const about = { version: access.version, group: await access.exampleGroup(), needsToken };
          document = JSON.stringify(openApiDocument(families(), about)) + "\n";
          documents.set(needsToken, document);
        }
        return { status: 200, headers: { "content-type": "application/json" }, body: document };
      },
    }),
    "GET /docs": route({
      id: "showDescription",
      summary: "Show the API reference in a browser",
      answers: { 200: { description: "A page.", body: { html: null } } },
      errors: unguarded,
      curl: "curl localhost:4100/docs",
      async serve() {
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
      },
    }),
  };
}

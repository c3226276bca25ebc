/** Commands for the issuers of JWTs. The commands for tokens show, revoke and export issuers too. */
import type { Command } from "../command.ts";
import { termFlags } from "./tokens.ts";

export const issuerCommands: readonly Command[] = [
  {
    words: ["issuer", "create"],
    summary: "accept the JWTs of an identity provider",
    operands: [{ name: "NAME", help: "name of the credential" }],
    flags: [
      { name: "iss", value: "TEXT", help: "the iss claim of its JWTs" },
      { name: "aud", value: "TEXT", help: "their aud claim; if they have none, their client_id or azp" },
      {
        name: "jwks",
        value: "URL",
        help: "the https:// URL of its public keys (default: discovered from --iss)",
      },
      {
        name: "public-key",
        value: "FILE",
        many: true,
        help: "instead of --jwks: a PEM public key or certificate, a JWK or a JWKS",
      },
      { name: "algorithms", value: "NAME,…", help: "such as ES256 (default: all public-key algorithms)" },
      { name: "max-lifetime", value: "TIME", help: "the longest time from iat to exp (default: 1h)" },
      {
        name: "claim",
        value: "NAME[=CLAIM]",
        many: true,
        help: "lets {NAME} in grants stand for this claim, such as org=org_id",
      },
      {
        name: "require",
        value: "CLAIM=VALUE",
        many: true,
        help: "refuse JWTs without this value; with CLAIM!=VALUE, those that have it",
      },
      ...termFlags,
      { name: "replace", help: "replace a credential of this name" },
      { name: "dry-run", help: "show the result without changing anything" },
    ],
    client: true,
    examples: [
      "issuer create web --iss https://id.example --aud carillon --keys 'user/{sub}/*=write'",
      "issuer create app --public-key app.pem --iss app --aud carillon --logs 'inbox.{sub}.*=read' --rate 20",
      "issuer create teams --iss https://id.example --aud teams --claim org=org_id --keys 'tenant/{org}/*=write,place'",
    ],
    notes: [
      '{sub} stands for the subject of a JWT. "/" must follow it in keys, "." or "/" in logs, and "." in groups. --rate and ' +
      "--streams apply to each subject.",
      "The same holds for the placeholders of --claim. A JWT does not get a grant whose claim is missing, empty, not a string, or contains the separator.",
      "To remove an issuer: carillon token revoke NAME. To sign one user out, add --subject SUB, which also refuses their new JWTs for 30 s.",
    ],
    run: async (call) => (await import("../access/issuers.ts")).create(call),
  },
  {
    words: ["issuer", "ls"],
    summary: "list the issuers and their grants",
    flags: [{ name: "local", help: "read the node's own replica, which needs no quorum and may be stale" }],
    client: true,
    examples: ["issuer ls"],
    run: async (call) => (await import("../access/issuers.ts")).list(call),
  },
];

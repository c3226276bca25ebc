/** What JWTs need from a runtime: WebCrypto for every type of key, `fetch` for a JWKS, and the client's address. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { clientAddress } from "#runtime";
import { exportSPKI } from "jose";
import type { Runtime } from "../../edge/runtime.ts";
import { open } from "../../mod.ts";
import { testAuthority } from "../harness/certificates.ts";
import { forged, jwksOf, newSigner, ownKeys, serveKeys } from "../harness/provider.ts";
import { equal, test } from "./check.ts";

export function jwts(runtime: Runtime): void {
  test("JWTs: every type of key works from PEM and from a JWKS, with the token in the URL", async () => {
    const signers = await Promise.all(
      ["PS256", "ES256", "ES384", "ES512", "EdDSA"].map((alg) => newSigner(alg, alg)),
    );
    const provider = await serveKeys(...signers);
    const node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root" });
    const statusOf = async (token: string): Promise<number> => {
      const response = await fetch(`${node.url}/v1/kv?prefix=user/ada/&access_token=${token}`);
      await response.arrayBuffer();
      return response.status;
    };
    try {
      await node.admin.createIssuer("fetched", { ...ownKeys, jwks: provider.url });
      for (const { publicKey, jwk: { kid: aud = "" }, sign } of signers) {
        await node.admin.createIssuer(aud, { ...ownKeys, aud, keys: [await exportSPKI(publicKey)] });
        const tokens = [await sign(), await sign({ aud }), forged(await sign())];
        equal(await Promise.all(tokens.map(statusOf)), [200, 200, 401], `statuses with ${aud}`);
      }
    } finally {
      await node.close();
      await provider[Symbol.asyncDispose]();
    }
  });

  test("JWTs: a JWKS is trusted with its CA in tls.ca or among the system's, and with no other", async () => {
    const [signer, own, other] = await Promise.all([newSigner(), testAuthority(), testAuthority()]);
    const provider = await runtime.serveHttp(
      { host: "127.0.0.1", port: 0, tls: await own.issue() },
      jwksOf(signer),
    );
    const statusWith = async (ca: string): Promise<number> => {
      const node = await open({ token: "root", tls: { ca } });
      try {
        await node.admin.createIssuer("web", { ...ownKeys, jwks: `https://127.0.0.1:${provider.port}/keys` });
        return (await node.fetch(
          new Request(`http://localhost/v1/whoami?access_token=${await signer.sign()}`),
        )).status;
      } finally {
        await node.close();
      }
    };
    const [before, system] = [process.env.SSL_CERT_DIR, mkdtempSync(join(tmpdir(), "carillon-cas-"))];
    try {
      equal([await statusWith(own.ca), await statusWith(other.ca)], [200, 502]);
      writeFileSync(join(system, "own.crt"), own.ca);
      process.env.SSL_CERT_DIR = system;
      equal(await statusWith(other.ca), 200);
    } finally {
      if (before === undefined) delete process.env.SSL_CERT_DIR;
      else process.env.SSL_CERT_DIR = before;
      rmSync(system, { recursive: true });
      await provider.close();
    }
  });

  test("JWTs: a request has the address of its client", async () => {
    const respond = (request: Request): Response => new Response(clientAddress(request));
    const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, respond);
    try {
      equal(await (await fetch(`http://127.0.0.1:${server.port}/`)).text(), "127.0.0.1");
      equal(clientAddress(new Request("http://localhost/")), null);
    } finally {
      await server.close();
    }
  });
}

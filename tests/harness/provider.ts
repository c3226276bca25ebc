/** An identity provider: signs JWTs, and serves its public keys on a loopback port. It runs on every runtime. */
import { runtime } from "#runtime";
import { exportJWK, generateKeyPair, type JWK, SignJWT } from "jose";
import type { IssuerTerms } from "../../edge/admin/api.ts";

export const claims = { iss: "https://id.example", aud: "carillon" } as const;

/** Each subject may write below `user/SUBJECT/`. */
export const ownKeys = {
  ...claims,
  grants: [{ kind: "keys", prefix: "user/{sub}/", rights: ["write"] }],
} satisfies IssuerTerms;

export interface Signer {
  readonly publicKey: CryptoKey;
  readonly privateKey: CryptoKey;
  readonly jwk: JWK;
  /** A JWT of `ada` for ten minutes, unless `payload` says otherwise. An undefined claim is omitted. */
  sign(payload?: Readonly<Record<string, unknown>>, header?: object): Promise<string>;
}

export function nowSeconds(): number {
  return Math.floor(Date.now() / 1_000);
}

export async function newSigner(kid?: string, alg = "ES256"): Promise<Signer> {
  const { publicKey, privateKey } = await generateKeyPair(alg, { extractable: true });
  const id = kid === undefined ? {} : { kid };
  return {
    publicKey,
    privateKey,
    jwk: { ...await exportJWK(publicKey), ...id },
    sign(payload, header): Promise<string> {
      const iat = nowSeconds();
      return new SignJWT({ ...claims, sub: "ada", iat, exp: iat + 600, ...payload })
        .setProtectedHeader({ alg, ...id, ...header }).sign(privateKey);
    },
  };
}

/** The same JWT with a wrong signature, which differs for each number. */
export function forged(token: string, number = 0): string {
  const from = token.lastIndexOf(".") + 3;
  return token.slice(0, from) + String(number).padStart(12, "0") + token.slice(from + 12);
}

export interface KeyServer extends AsyncDisposable {
  readonly url: string;
  /** The paths of the requests so far. */
  readonly requests: readonly string[];
  respond: (request: Request) => Response;
}

export function jwksOf(...signers: readonly Signer[]): () => Response {
  return () => Response.json({ keys: signers.map(({ jwk }) => jwk) });
}

export async function serveKeys(...signers: readonly Signer[]): Promise<KeyServer> {
  const requests: string[] = [];
  const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, (request) => {
    requests.push(new URL(request.url).pathname);
    return keyServer.respond(request);
  });
  const keyServer: KeyServer = {
    url: `http://127.0.0.1:${server.port}/keys`,
    requests,
    respond: jwksOf(...signers),
    [Symbol.asyncDispose]: () => server.close(),
  };
  return keyServer;
}

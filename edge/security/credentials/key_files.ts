/** Reads public keys in the forms that people have them: PEM keys and certificates, a JWK, or a JWKS. */
import { importSPKI, importX509 } from "jose/key/import";
import { parse } from "../../util/schema.ts";
import { type Fields, invalid } from "./fields.ts";
import { PublicKey, supportedKeys } from "./public_key.ts";

/** One for each type of key. A PEM block can be imported only by naming an algorithm that fits it. */
const probes: readonly string[] = ["RS256", "ES256", "ES384", "ES512", "EdDSA"];

/** `given`: PEM or JSON text, or the parsed JSON. Throws `bad-request`, which never shows the key. */
export async function readPublicKeys(given: unknown, place: string): Promise<readonly PublicKey[]> {
  const jwks = typeof given !== "string"
    ? jwksIn(given)
    : given.trimStart().startsWith("{")
    ? jwksIn(parseJson(given.trimStart(), place))
    : await pemKeys(given, place);
  return await Promise.all(jwks.map(async (jwk) => {
    const key = parse(PublicKey, jwk, place);
    await checkCurve(key, place);
    return key;
  }));
}

/** A provider's JWKS may list encryption keys as well. */
function jwksIn(value: unknown): readonly unknown[] {
  const keys = (value as Fields | null)?.keys;
  return Array.isArray(keys) ? keys.filter((key) => key?.use !== "enc") : [value];
}

function parseJson(text: string, place: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    invalid(place, "it begins like a JWK, but is not valid JSON");
  }
}

async function pemKeys(text: string, place: string): Promise<readonly unknown[]> {
  if (text.includes("PRIVATE KEY-----")) {
    invalid(place, "it contains a private key; extract the public one with: openssl pkey -pubout -in FILE");
  }
  if (text.includes("BEGIN RSA PUBLIC KEY")) {
    invalid(place, "it is in PKCS #1 form; convert it with: openssl rsa -RSAPublicKey_in -pubout -in FILE");
  }
  const blocks = [...text.matchAll(/-----BEGIN (PUBLIC KEY|CERTIFICATE)-----[^-]*-----END \1-----/g)];
  if (blocks.length === 0) invalid(place, "it is not a PEM public key, a PEM certificate, a JWK or a JWKS");
  // The later certificates of a chain are those of CAs, whose signatures must not count as the issuer's.
  if (blocks.filter(([, label]) => label === "CERTIFICATE").length > 1) {
    invalid(place, "it contains several certificates; give only the one whose key signs the JWTs");
  }
  return await Promise.all(blocks.map(async ([pem, label]) => {
    for (const alg of probes) {
      const importKey = label === "CERTIFICATE" ? importX509 : importSPKI;
      const key = await importKey(pem, alg, { extractable: true }).catch(() => null);
      if (key !== null) return { ...await crypto.subtle.exportKey("jwk", key), alg: undefined };
    }
    invalid(place, `it is damaged, or of another type than ${supportedKeys}`);
  }));
}

/** A mistyped coordinate would otherwise be noticed only when every JWT is refused. */
async function checkCurve(key: PublicKey, place: string): Promise<void> {
  if (key.kty !== "EC") return;
  await crypto.subtle.importKey("jwk", key, { name: "ECDSA", namedCurve: key.crv! }, false, ["verify"]).catch(
    () => invalid(place, `it is not a valid ${key.crv} key`),
  );
}

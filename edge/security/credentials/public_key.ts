/** The public keys of issuers, as JWKs (RFC 7517). Secret keys are refused, so the cluster can never sign a JWT. */
import { fromBase64 } from "../../../services/memory/text.ts";
import { maybe, object, prepared, reject, type Static, text } from "../../util/schema.ts";
import { type Fields, textUpTo } from "./fields.ts";

export type PublicKey = Static<typeof PublicKey>;
/** Keeps only the members that verification needs. Errors never show the key. */
export const PublicKey = prepared(
  publicPart,
  object({
    kty: text,
    crv: maybe(text),
    x: maybe(text),
    y: maybe(text),
    n: maybe(text),
    e: maybe(text),
    kid: maybe(textUpTo(512)),
    alg: maybe(text),
  }),
);

interface KeyType {
  readonly algorithms: readonly string[];
  /** The fewest and the most bytes of each number. The upper bounds limit the cost of a verification. */
  readonly numbers: Readonly<Record<string, readonly [min: number, max: number]>>;
}

/** By `kty` and `crv`. */
const keyTypes: ReadonlyMap<string, KeyType> = new Map<string, KeyType>([
  ["RSA", {
    algorithms: ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
    numbers: { n: [256, 1_025], e: [1, 4] },
  }],
  ["EC P-256", { algorithms: ["ES256"], numbers: { x: [32, 32], y: [32, 32] } }],
  ["EC P-384", { algorithms: ["ES384"], numbers: { x: [48, 48], y: [48, 48] } }],
  ["EC P-521", { algorithms: ["ES512"], numbers: { x: [66, 66], y: [66, 66] } }],
  ["OKP Ed25519", { algorithms: ["EdDSA", "Ed25519"], numbers: { x: [32, 32] } }],
]);

export const asymmetricAlgorithms: readonly string[] = [...keyTypes.values()].flatMap((type) =>
  type.algorithms
);

export const supportedKeys = "RSA (2048 to 8192 bits), P-256, P-384, P-521 and Ed25519";

function publicPart(value: unknown): Fields {
  if (typeof value !== "object" || value === null) reject("it must be a JWK");
  const fields = value as Fields;
  if (["d", "k", "priv"].some((secret) => fields[secret] !== undefined)) {
    reject("it is a private or secret key; give only the public key of a key pair");
  }
  const { use = "sig", key_ops: operations = ["verify"], kty, kid, alg } = fields;
  if (use !== "sig" || !Array.isArray(operations) || !operations.includes("verify")) {
    reject('its "use" or "key_ops" does not allow verifying signatures');
  }
  const textOf = (name: string): string => typeof fields[name] === "string" ? fields[name] : "";
  const head = kty === "RSA" ? { kty } : { kty: textOf("kty"), crv: textOf("crv") };
  const type = typeOf(head) ?? reject(`the supported keys are ${supportedKeys}`);
  const numbers = Object.entries(type.numbers).map(([name, [min, max]]) => {
    const digits = /^([\w-]{1,2048})=*$/.exec(textOf(name))?.[1] ?? "";
    const length = fromBase64(digits)?.length ?? 0;
    if (length >= min && length <= max) return [name, digits];
    reject(`its "${name}" is not base64url of the right size; the supported keys are ${supportedKeys}`);
  });
  if (alg !== undefined && !type.algorithms.includes(alg as string)) {
    reject(`its "alg" must be one of ${type.algorithms.join(", ")}`);
  }
  return {
    ...head,
    ...Object.fromEntries(numbers),
    ...kid !== undefined && { kid },
    // "EdDSA" and "Ed25519" are two names of one algorithm.
    ...alg !== undefined && kty !== "OKP" && { alg },
  };
}

/** The algorithms that a key may be used with. */
export function algorithmsOf(key: PublicKey): readonly string[] {
  return key.alg === undefined ? typeOf(key)?.algorithms ?? [] : [key.alg];
}

function typeOf({ kty, crv }: PublicKey): KeyType | undefined {
  return keyTypes.get(crv === undefined ? kty : `${kty} ${crv}`);
}

/**
 * Copies the arguments of a library call, so that the program may reuse them while the call waits, is forwarded or is
 * retried. An invalid argument stays invalid, and the call reports it.
 */
import type { Value } from "../../services/api.ts";
import { encodeValue } from "../../services/call/arguments/values.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";

type Fields = Record<string, unknown>;

const cbor = { encodeCbor, decodeCbor };

/** For a key, a value, or a list. `{ json }` and `{ cbor }` are encoded, which is their only exact copy. */
export function copyOfOperand<T>(given: T): T {
  return Array.isArray(given) ? given.map(copyOfValue) as T : copyOfValue(given);
}

/** `known` has the names of the options, which an instance of a class may inherit. */
export function copyOfOptions<T>(given: T, known: object): T {
  if (!isRecord(given)) return given;
  const copy: Fields = { ...given };
  if (!isPlain(given)) {
    for (const name in given) copy[name] = given[name];
    for (const name in known) if (name in given) copy[name] = given[name];
  }
  for (const name in copy) {
    if (typeof copy[name] === "object" && name in known) copy[name] = copyOfField(name, copy[name], []);
  }
  return copy as T;
}

/** A deep copy of bytes, arrays and plain objects. `parents` ends a cycle. */
export function copyOfData<T>(given: T, parents: readonly unknown[] = []): T {
  if (typeof given !== "object" || parents.includes(given)) return given;
  // The `slice` of a Buffer is a view.
  if (given instanceof Uint8Array) return new Uint8Array(given) as T;
  const path = [...parents, given];
  if (Array.isArray(given)) return given.map((item) => copyOfData(item, path)) as T;
  if (!isRecord(given) || !isPlain(given)) return given;
  const copy: Fields = { ...given };
  for (const name in copy) copy[name] = copyOfField(name, copy[name], path);
  return copy as T;
}

function copyOfField(name: string, field: unknown, parents: readonly unknown[]): unknown {
  return name === "signal" ? field : copyOfData(field, parents);
}

function copyOfValue<T>(given: T): T {
  if (typeof given !== "object" || given === null) return given;
  if (given instanceof Uint8Array) return new Uint8Array(given) as T;
  const { json, cbor: document, bytes, type, version } = given as Fields;
  // An entry, which has methods of these names.
  if (typeof json === "function") return given;
  if (json === undefined && document === undefined) {
    return bytes instanceof Uint8Array ? { ...given, type, bytes: new Uint8Array(bytes) } : copyOfData(given);
  }
  try {
    const encoded = encodeValue(given as unknown as Value, cbor);
    // It may be the program's own record of an entry, for `txn.check`.
    return (version === undefined ? encoded : { ...encoded, version }) as T;
  } catch {
    return given;
  }
}

/** False for built-in objects, such as a signal or a date. */
function isRecord(given: unknown): given is Fields {
  return typeof given === "object" && Object.prototype.toString.call(given) === "[object Object]";
}

function isPlain(given: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(given);
  return prototype === Object.prototype || prototype === null;
}

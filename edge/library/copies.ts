/**
 * Copies the arguments of a library call, so that the program may reuse them while the call waits, is forwarded or is
 * retried. A value that cannot be stored as given is refused here. Any other invalid argument stays invalid, and the call
 * reports it.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Value } from "../../services/api.ts";
import { encodeValue } from "../../services/call/arguments/values.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";
import { lossIn } from "../util/storable.ts";

type Fields = Record<string, unknown>;

const cbor = { encodeCbor, decodeCbor };

/** `{ json }` and `{ cbor }` are encoded, which is their only exact copy. Throws `bad-request`. */
export function copyOfValue(given: unknown): unknown {
  if (!isRecord(given)) return copyOfData(given);
  const format = "json" in given ? "json" : "cbor" in given ? "cbor" : "bytes";
  if (!(format in given)) return given;
  if (typeof given["bytes"] === "function") {
    throw unstorable("it is an entry or a record; pass { bytes: entry.bytes(), type: entry.type }");
  }
  for (const name in given) {
    if (name === format || name === "type" && format === "bytes") continue;
    throw unstorable(
      `it has the field ${
        JSON.stringify(name.slice(0, 64))
      } beside ${format}; pass options in the next argument, ` +
        "and put all data inside { json }",
    );
  }
  if (format === "bytes") return { type: given["type"], bytes: copyOfData(given["bytes"]) };
  const loss = lossIn(given[format], format);
  if (loss === null) return encodeValue(given as Value, cbor);
  const name = format.toUpperCase();
  throw unstorable(`it contains ${loss}, which ${name} does not keep; ${conversions[format]}`);
}

const conversions = {
  json:
    "convert it to plain objects, arrays, strings, finite numbers or null. { cbor } keeps maps, sets, bytes and NaN",
  cbor: "convert it to plain objects, arrays, well-formed strings or numbers",
} as const;

function unstorable(why: string): CarillonError {
  return new CarillonError("bad-request", `Cannot store this value: ${why}`);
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

/** False for built-in objects, such as a signal or a date. */
function isRecord(given: unknown): given is Fields {
  return typeof given === "object" && Object.prototype.toString.call(given) === "[object Object]";
}

function isPlain(given: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(given);
  return prototype === Object.prototype || prototype === null;
}

/**
 * Request templates, built once and then patched, so that formatting does not dominate the measurement. Keys have a fixed
 * width and are overwritten in place.
 */

/** `insert` puts a new key. `appendMany` appends `batchRecords` records in one request. */
export type Operation = "put" | "insert" | "get" | "append" | "appendMany" | "echo";
export type Dialect = "carillon" | "etcd" | "nats" | "zookeeper" | "echo";
/** `h1`: one HTTP/1.1 connection per client. `h2`: clients are streams of few connections; for etcd this is gRPC. */
export type HttpTransport = "h1" | "h2";
/** `own`: the system's native protocol. */
export type Transport = HttpTransport | "own";

export interface Work {
  readonly dialect: Dialect;
  readonly transport: Transport;
  readonly operation: Operation;
  readonly valueBytes: number;
  /** The bearer token. If it contains `keyText(0)`, that is replaced like the key. */
  readonly token?: string;
}

export const keyBytes = 15;
export const batchRecords = 32;

export function keyText(key: number): string {
  return `key-${String(key).padStart(11, "0")}`;
}

/** The content of all values and records. */
export function valueOf(bytes: number): Buffer {
  return Buffer.alloc(bytes, "carillon.");
}

/** An encoded request whose key can be replaced. */
export interface Template {
  /** HTTP/1.1: the whole request. HTTP/2: the header block. */
  readonly head: Buffer;
  /** HTTP/2: the body of the data frame; empty for none. */
  readonly body: Buffer;
  /** Overwrites the key in place. */
  setKey(key: number): void;
}

export function template(work: Work, authority: string, isTls = false): Template {
  const plain = describe(work);
  const shape: Shape = work.token === undefined
    ? plain
    : { ...plain, headers: [...plain.headers, ["authorization", `Bearer ${work.token}`]] };
  return work.transport === "h1" ? http1Template(shape, authority) : http2Template(shape, authority, isTls);
}

/** A put as an HTTP/2 library takes it. */
export function plainPut(
  dialect: "carillon" | "etcd",
  key: string,
  value: Buffer,
): { headers: Record<string, string>; body: Buffer } {
  const shape = dialect === "etcd" ? etcdGrpc("put", value, key) : carillonPut(value, key);
  return {
    headers: { ":method": shape.method, ":path": shape.path, ...Object.fromEntries(headersOf(shape)) },
    body: shape.body,
  };
}

interface Shape {
  readonly method: "GET" | "PUT" | "POST";
  readonly path: string;
  readonly headers: readonly (readonly [string, string])[];
  readonly body: Buffer;
  /** Encodes a key as it appears in the path or body. */
  encodeKey(key: number): string;
}

const binary = [["content-type", "application/octet-stream"]] as const;

function describe(work: Work): Shape {
  const value = valueOf(work.valueBytes);
  const empty = Buffer.alloc(0);
  if (work.dialect === "etcd") {
    return work.transport === "h2"
      ? etcdGrpc(work.operation, value, keyText(0))
      : etcdJson(work.operation, value);
  }
  if (work.dialect === "echo") {
    return { method: "POST", path: "/echo", headers: binary, body: value, encodeKey: keyText };
  }
  switch (work.operation) {
    case "put":
    case "insert":
      return carillonPut(value, keyText(0));
    case "get":
      return { method: "GET", path: `/v1/kv/${keyText(0)}`, headers: [], body: empty, encodeKey: keyText };
    case "append":
      return {
        method: "POST",
        path: "/v1/logs/bench/records",
        headers: binary,
        body: value,
        encodeKey: keyText,
      };
    case "appendMany":
      return {
        method: "POST",
        path: "/v1/logs/bench/records",
        headers: [["content-type", "application/cbor-seq"]],
        body: Buffer.concat(Array.from({ length: batchRecords }, () => cborBytes(value))),
        encodeKey: keyText,
      };
    default:
      throw new Error(`Cannot build a request: carillon has no "${work.operation}"`);
  }
}

function carillonPut(value: Buffer, key: string): Shape {
  return { method: "PUT", path: `/v1/kv/${key}`, headers: binary, body: value, encodeKey: keyText };
}

/** Encodes a CBOR byte string (RFC 8949). */
function cborBytes(bytes: Buffer): Buffer {
  const head = Buffer.from([0x59, 0, 0]);
  head.writeUInt16BE(bytes.length, 1);
  return Buffer.concat([head, bytes]);
}

function etcdJson(operation: Operation, value: Buffer): Shape {
  // Fifteen bytes make twenty characters of base64 without padding: the width stays the same for every key.
  const encodeKey = (key: number) => Buffer.from(keyText(key)).toString("base64");
  const writes = operation !== "get";
  const body: Record<string, string> = { key: encodeKey(0) };
  if (writes) body["value"] = value.toString("base64");
  return {
    method: "POST",
    path: writes ? "/v3/kv/put" : "/v3/kv/range",
    headers: [["content-type", "application/json"]],
    body: Buffer.from(JSON.stringify(body)),
    encodeKey,
  };
}

/**
 * PutRequest { key = 1, value = 2 }, RangeRequest { key = 1 } or TxnRequest { success = 2 } behind gRPC's
 * five-byte prefix. etcd has no logs: a record is a key of its own.
 */
function etcdGrpc(operation: Operation, value: Buffer, key: string): Shape {
  const [method, message] = etcdMessage(operation, value, key);
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(message.length, 1);
  return {
    method: "POST",
    path: `/etcdserverpb.KV/${method}`,
    headers: [["content-type", "application/grpc"], ["te", "trailers"]],
    body: Buffer.concat([prefix, message]),
    encodeKey: keyText,
  };
}

function etcdMessage(
  operation: Operation,
  value: Buffer,
  key: string,
): readonly [method: string, message: Buffer] {
  const put = (key: string) => Buffer.concat([field(1, Buffer.from(key)), field(2, value)]);
  switch (operation) {
    case "get":
      return ["Range", field(1, Buffer.from(key))];
    case "append":
      return ["Put", put(`log/${key}`)];
    case "appendMany":
      return [
        "Txn",
        // RequestOp { request_put = 2 }
        Buffer.concat(
          Array.from(
            { length: batchRecords },
            (_, index) => field(2, field(2, put(`log/${key}/${index}`))),
          ),
        ),
      ];
    default:
      return ["Put", put(key)];
  }
}

/** Encodes a length-delimited Protocol Buffers field. */
function field(number: number, bytes: Buffer): Buffer {
  return Buffer.concat([Buffer.from([number << 3 | 2, ...varint(bytes.length)]), bytes]);
}

function varint(value: number): number[] {
  return value < 128 ? [value] : [(value & 127) | 128, ...varint(value >>> 7)];
}

/** Adds `content-length`, as curl and browsers do. gRPC omits it. */
function headersOf(shape: Shape): readonly (readonly [string, string])[] {
  const grpc = shape.headers.some(([, value]) => value === "application/grpc");
  return shape.method === "GET" || grpc
    ? shape.headers
    : [...shape.headers, ["content-length", String(shape.body.length)]];
}

function http1Template(shape: Shape, authority: string): Template {
  const lines = [
    `${shape.method} ${shape.path} HTTP/1.1`,
    `host: ${authority}`,
    ...headersOf(shape).map(([name, value]) => `${name}: ${value}`),
  ];
  const head = Buffer.concat([Buffer.from(lines.join("\r\n") + "\r\n\r\n"), shape.body]);
  return { head, body: Buffer.alloc(0), setKey: keyWriter(head, shape) };
}

function http2Template(shape: Shape, authority: string, isTls: boolean): Template {
  const head = Buffer.from([
    // Literals without indexing only: no dynamic table to keep in step with the server's.
    ...literal(0x02, shape.method),
    isTls ? 0x87 : 0x86, // The scheme.
    ...literal(0x04, shape.path),
    ...literal(0x01, authority),
    ...headersOf(shape).flatMap(([name, value]) => [0x00, ...text(name), ...text(value)]),
  ]);
  const body = Buffer.from(shape.body);
  const inHead = keyWriter(head, shape);
  const inBody = keyWriter(body, shape);
  return {
    head,
    body,
    setKey(key) {
      inHead(key);
      inBody(key);
    },
  };
}

/** Returns a function that overwrites every occurrence of the key. */
export function keyWriter(
  bytes: Buffer,
  { encodeKey }: Pick<Shape, "encodeKey"> = { encodeKey: keyText },
): (key: number) => void {
  const offsets: number[] = [];
  const first = encodeKey(0);
  for (let at = bytes.indexOf(first); at >= 0; at = bytes.indexOf(first, at + first.length)) offsets.push(at);
  return (key) => {
    if (offsets.length === 0) return;
    const text = encodeKey(key);
    for (const at of offsets) bytes.write(text, at, "latin1");
  };
}

function literal(nameIndex: number, value: string): number[] {
  return [nameIndex, ...text(value)];
}

function text(value: string): number[] {
  const bytes = Buffer.from(value);
  // An HPACK integer with a prefix of seven bits.
  return [...bytes.length < 127 ? [bytes.length] : [127, ...varint(bytes.length - 127)], ...bytes];
}

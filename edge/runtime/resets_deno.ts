/**
 * Finds out on Deno whether a body has ended because its HTTP/2 stream was reset (docs/design/calls.md#cancelled-uploads-on-deno).
 * This rests on how Deno 2.9 works inside, so it only ever adds a refusal. tests/contract/resets.ts checks it.
 *
 * It takes about 0.1 ms of CPU time, and 0.3 ms in an application's server. Waiting for a fixed number of ticks fails under
 * load, `info.completed` settles only after the response, and trailers are not exposed. A relay that parsed the frames would
 * copy every byte, and would not help a mounted handler.
 */

/** "unknown": Deno has postponed events, among which a reset might be. */
export type Ending = "whole" | "reset" | "unknown";

interface Core {
  readSync(resource: number, buffer: Uint8Array): number;
  resources(): Readonly<Record<number, string>>;
}

/** What an arriving body is read from. `autoClose`: reading its end closes it, as on Deno 2.9.10 but not on 2.9.5. */
interface Resource {
  readonly rid: number;
  readonly autoClose: boolean;
}

/** A resource has a name only while it is open. Null for any other stream. */
const resources = new WeakMap<ReadableStream, Resource | null>();

/** For each body: resolves to whether the request's signal by now shows a reset that preceded the first look at the body. */
const watches = new WeakMap<ReadableStream, Promise<boolean>>();

export function lacksLength({ method, headers }: Request): boolean {
  return (method === "PUT" || method === "POST" || method === "PATCH") && !headers.has("content-length") &&
    !headers.has("carillon-length") && !headers.has("transfer-encoding");
}

/**
 * Call this before anything else uses the signal or the body. `isDispatch`: in the server's own call of its handler, where
 * that is certain.
 */
export function watchForReset(request: Request, isDispatch: boolean = false): void {
  const { body } = request;
  if (body === null || watches.has(body)) return;
  // Deno creates the signal on first use, and it misses an earlier reset.
  if (resourceOf(body) !== null) return void request.signal;
  watches.set(body, isDispatch ? watchInDispatch(request) : watchLater(request));
}

/** Deno looks for a reset as soon as the handler returns. So the signal's event is queued between the two pairs. */
async function watchInDispatch(request: Request): Promise<boolean> {
  const before = keepsOrder();
  void request.signal;
  const [first, second] = await Promise.all([before, keepsOrder()]);
  // One pair has to arrive from the side on which the event is.
  return !first || second;
}

/**
 * Deno's task for the stream may be waiting behind this tick. It runs before the next, so the signal's event is queued
 * ahead of a pair of this tick or the next. The first `setImmediate` may still belong to this one.
 */
async function watchLater(request: Request): Promise<boolean> {
  void request.signal;
  const pairs = [keepsOrder()];
  while (pairs.length < 3) {
    await new Promise((resolve) => (globalThis.setImmediate ?? setTimeout)(resolve));
    pairs.push(keepsOrder());
  }
  return !(await Promise.all(pairs)).includes(false);
}

/** For a request whose body has been read to its end. */
export async function endingOf(request: Request): Promise<Ending> {
  const { body } = request;
  if (body === null) return "whole";
  const resource = resourceOf(body);
  // If the body was arriving, a reset has also woken Deno's task for the stream, which runs before two new messages arrive.
  // That task closes the resource. If the end has closed it already, only the signal can show the reset.
  const showsReset = resource?.autoClose === false;
  const isSure =
    await (showsReset ? keepsOrder().then(() => true) : watches.get(body) ?? watchLater(request));
  if (request.signal.aborted || showsReset && isClosed(resource.rid)) return "reset";
  return isSure ? "whole" : "unknown";
}

/** Whether `Deno.serve` had to wait for the end of the body. This also shows in a framework's copy of the request. */
export function wasArriving({ body }: Request): boolean {
  return body !== null && resourceOf(body) !== null;
}

/** Whether the request has been built from a stream, as a framework's copy is, and not from bytes or text. */
export function isFromStream(request: Request): boolean {
  return (slotOf(request, "request") as { body?: { source: unknown } } | undefined)?.body?.source === null;
}

/** Whether it has been built with a signal. */
export function followsSignal({ signal }: Request): boolean {
  return slotOf(signal, "[[dependent]]") === true;
}

function resourceOf(body: ReadableStream): Resource | null {
  const backing = slotOf(body, "[[resourceBacking]]") as Resource | undefined;
  if (!backing) return null;
  if (!resources.has(body)) {
    // A file or a response has a resource too. Listing them takes time, and those always close by themselves.
    // One that is closed already may have been an upload.
    const isUpload = !backing.autoClose ||
      (core().resources()[backing.rid] ?? "requestBody") === "requestBody";
    resources.set(body, isUpload ? backing : null);
  }
  return resources.get(body)!;
}

/** Deno closes the resource of a body as soon as it sees the reset, and otherwise only with the response. */
function isClosed(resource: number): boolean {
  try {
    core().readSync(resource, new Uint8Array(0));
  } catch (error) {
    return (error as Error).name === "BadResource";
  }
  return false;
}

function core(): Core {
  const deno: object = Reflect.get(globalThis, "Deno");
  return Reflect.get(deno, Reflect.get(deno, "internal")).core;
}

function slotOf(object: object, name: string): unknown {
  const key = Object.getOwnPropertySymbols(object).find(({ description }) => description === name);
  return key && Reflect.get(object, key);
}

/**
 * Puts two messages into Deno's queue of events, and resolves when both have arrived. Deno takes 128 events from the front
 * at a time, and reverses the rest. So if the two keep their order, everything that was queued before them has arrived.
 * Otherwise everything that was queued with them, but after them, has.
 */
async function keepsOrder(): Promise<boolean> {
  let first: number | undefined;
  await Promise.all([0, 1].map(async (index) => {
    const { port1, port2 } = new MessageChannel();
    const arrived = new Promise((resolve) => port1.addEventListener("message", resolve));
    port1.start();
    port2.postMessage(null);
    await arrived;
    first ??= index;
    port1.close();
    port2.close();
  }));
  return first === 0;
}

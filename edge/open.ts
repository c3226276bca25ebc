/** `open` starts an embedded node or connects over HTTP. Both have the same interface. */
import type { Extensions } from "../services/api.ts";
import type { CarillonWithAdmin } from "./admin/api.ts";
import { type ClientOptions, connect } from "./client.ts";
import { checkConnectOptions } from "./client/check_options.ts";
import type { CarillonHandle } from "./library/handle.ts";
import { checked } from "./library/checked.ts";
import type { LocalCarillon, NodeOptions } from "./node/options.ts";
import { neverSent } from "./requests/failure.ts";
import { newHttpClient, usesWrappedFetch } from "./requests/http_client.ts";
import { servable } from "./requests/next_hop.ts";
import { type Outgoing, withHeaders } from "./requests/send.ts";
import { detectingTlsPorts } from "./requests/tls_failure.ts";
import type { Runtime } from "./runtime.ts";
import { runtime } from "#runtime";

export type { ConnectOptions } from "./client.ts";
export type { LocalCarillon, NodeOptions, PublicKeys } from "./node/options.ts";

/**
 * Connects to running nodes; nothing is sent before the first call. Throws CarillonError `config` for an invalid URL.
 */
export function open(
  urls: string | URL | readonly (string | URL)[],
  options?: ClientOptions,
): Promise<CarillonHandle>;
/**
 * Starts a node in this process. Resolves once it listens; a standalone node, or one with `readyWithinMs`, also waits
 * until it is ready. Throws CarillonError `config` for an unusable topology, directory or address, `corrupt` for a
 * damaged journal, and `joining` if it is not ready in time. If `data` is already open in this process with the same options,
 * this returns another handle of that node, which closes with its last handle.
 */
export function open(options?: NodeOptions): Promise<CarillonHandle & LocalCarillon>;
export async function open(
  ...given: [
    target?: string | URL | readonly (string | URL)[] | NodeOptions | undefined,
    options?: ClientOptions | undefined,
  ]
): Promise<CarillonHandle> {
  const [target, options = {}] = given;
  if (typeof target === "string" || target instanceof URL || Array.isArray(target)) {
    checkConnectOptions(options);
    return servable(checked(await connectFromHere([target].flat().map(String), options)));
  }
  // Loaded lazily, so that client commands start faster.
  const [{ openNode }, { checkedOptions, checkPorts }, { openShared }] = await Promise.all([
    import("./node/open.ts"),
    import("./node/check_options.ts"),
    import("./node/shared_nodes.ts"),
  ]);
  const nodeOptions = checkedOptions(given);
  return await openShared(nodeOptions, {
    start: (options): Promise<LocalCarillon & Extensions> => openNode(options, runtime),
    handleOf: (node, close) =>
      handleOf(node, close, (token) => checkPorts({ ...nodeOptions, token, credentials: [] })),
  });
}

function handleOf(
  node: LocalCarillon & Extensions,
  close: () => Promise<void>,
  checkTokens: (tokens: readonly string[]) => void,
): CarillonHandle & LocalCarillon {
  return {
    ...servable(checked(node)),
    get url() {
      return node.url;
    },
    get etcdUrl() {
      return node.etcdUrl;
    },
    get linkAddress() {
      return node.linkAddress;
    },
    ready: (withinMs) => node.ready(withinMs),
    changeKeys: (keys) => node.changeKeys(keys),
    changeTokens(tokens, credentials) {
      checkTokens(tokens);
      node.changeTokens(tokens, credentials);
    },
    tell: (event) => node.tell(event),
    close,
    [Symbol.asyncDispose]: close,
  };
}

/** Matches loopback URLs in the form that `connect` normalizes them to. Each request is checked. */
const here = /^https?:\/\/(localhost|127\.\d+\.\d+\.\d+|\[::1\])[:/]/;

/** Returns a client that does not warn about options. Loopback requests bypass the environment's proxy. */
export async function connectFromHere(
  urls: string | readonly string[],
  given: ClientOptions,
  on: Runtime = runtime,
  { waitsForRate = false, headers }: {
    readonly waitsForRate?: boolean;
    readonly headers?: Outgoing["headers"] | undefined;
  } = {},
): Promise<CarillonWithAdmin & Extensions> {
  // `connect` refuses a CA, which is right if the caller's own `send` would ignore it.
  const { ca, ...options } = given;
  if (ca !== undefined && options.send !== undefined) return connect(urls, given);
  const pem = ca === undefined
    ? ca
    : await (await import("./security/tls/load.ts")).loadAuthorities(ca, "the option ca");
  const { send, pass, close, newController } = await newHttpClient((url) => !here.test(url), pem, on);
  const onClose = async (): Promise<void> => {
    await close();
    await options.onClose?.();
  };
  const { nearest = options.send === undefined || options.discover === true } = options;
  return connect(
    urls,
    {
      send: detectingTlsPorts(on.clock, withHeaders(send, headers), pass, neverSent),
      ...options,
      nearest,
      onClose,
    },
    detectingTlsPorts(on.clock, withHeaders(pass, headers), pass, neverSent),
    {
      platform: on,
      waitsForRate,
      ...!("send" in options) && { newController },
      isObserved: () => options.send !== undefined || usesWrappedFetch(),
    },
  );
}

/**
 * The receiving half of the link. It accepts only listed nodes, and reads no body before the handshake
 * succeeds. An unauthenticated sender learns only that it is refused, and costs a fraction of a millisecond
 * at most.
 */
import type { NodeId } from "../../../../core/ids.ts";
import { HandshakeBudget } from "../handshake_budget.ts";
import { type AcceptChannel, channelLane } from "../channel.ts";
import { answerChannel } from "./channel.ts";
import { type Answered, answerHandshake, type Claim } from "./handshake.ts";
import { holds } from "../keys/key.ts";
import { Incoming } from "./incoming.ts";
import { type Lane, lanesOf, type LinkOptions } from "../link.ts";
import { JoinResponder, type JoinResponderOptions } from "../join/responder.ts";
import { joinPath } from "../join/handshake.ts";
import { Nonces } from "./nonces.ts";
import { headerNames, problem } from "../requests.ts";
import { areDifferentClusters } from "../../../codec/cluster_id.ts";

export const streamPath = "/link/v1/stream";

/**
 * Any sender that knows this node's public key can make it compute a handshake. This rate caps the cost at a
 * few percent of a core, and is far more than nodes need.
 */
const handshakes = { perSecond: 200, burst: 1_000 } as const;

type ServerOptions = JoinResponderOptions & Pick<LinkOptions, "clusterId">;

export interface ServerEvents {
  /** See `LinkEvents.onHandshake`. */
  onHandshake?(from: NodeId, clusterId: string): void;
  /** A peer has opened this lane. */
  onOpen(from: NodeId, lane: Lane): void;
  /** The frame's buffer is never modified again. Throwing DecodeError ends the stream. */
  onFrame(from: NodeId, frame: Uint8Array): void;
  onNotice(sentence: string): void;
  /** Returns what accepts the channels of this peer, if channels are served. */
  channelsOf?(peer: NodeId): AcceptChannel | undefined;
}

/** An accepted stream, and the keys that authenticated it. */
interface AcceptedStream {
  readonly from: NodeId;
  readonly answered: Answered;
  readonly stream: Pick<Incoming, "stop">;
}

export class LinkServer {
  readonly #options: ServerOptions;
  readonly #events: ServerEvents;
  readonly #nonces: Nonces;
  readonly #joinResponder: JoinResponder;
  readonly #handshakes = new HandshakeBudget(handshakes);
  readonly #lanes: ReturnType<typeof lanesOf>;
  readonly #accepted = new Set<AcceptedStream>();
  /** The current stream of each peer and lane. */
  readonly #open = new Map<string, Incoming>();
  #refused = 0;

  constructor(options: ServerOptions, events: ServerEvents) {
    this.#options = options;
    this.#events = events;
    this.#nonces = new Nonces(options.runtime);
    this.#lanes = lanesOf(options.topology);
    this.#joinResponder = new JoinResponder(options, (sentence) => events.onNotice(sentence));
  }

  /** The number of refused streams and join handshakes. */
  get refused(): number {
    return this.#refused + this.#joinResponder.refused;
  }

  /** `host`: the address of the connection; empty if it is unknown. */
  readonly fetch = (request: Request, host = ""): Response | Promise<Response> => {
    // If the Host header is malformed, the `url` that Bun makes from it is not valid.
    const url = URL.canParse(request.url) ? new URL(request.url) : null;
    if (url === null) return refusal(400, "bad-request", "the request's address is malformed");
    if (url.pathname === joinPath) return this.#joinResponder.fetch(request, host);
    if (url.pathname !== streamPath) {
      return refusal(404, "not-found", "this port serves only links between Carillon nodes");
    }
    if (request.method !== "POST") return refusal(405, "bad-request", "a link stream is a POST");
    const claim = this.#readClaim(request.headers);
    if (claim === null) {
      return refusal(400, "bad-request", "a link stream names its sender and lane in headers");
    }
    const nonce = request.headers.get(headerNames.nonce);
    const message = request.headers.get(headerNames.handshake);
    if (nonce === null || message === null) return this.#challenge("a link stream begins with a handshake");
    if (!this.#nonces.isGood(nonce)) {
      return this.#challenge("the nonce is spent, expired or from another process");
    }
    if (!this.#handshakes.take(host, this.#options.runtime.clock.now().mono)) {
      return refusal(429, "overloaded", "too many handshakes at once");
    }
    const answered = answerHandshake(this.#options, claim, { nonce, message });
    if ("refusal" in answered) {
      return this.#refuse(claim, answered.refusal, "access denied", answered.clusterId);
    }
    this.#nonces.spend(nonce);
    this.#handshakes.reserve(claim.from, host);
    const accept = claim.lane === channelLane ? this.#events.channelsOf?.(claim.from) : undefined;
    if (accept === undefined && !this.#lanes.has(claim.lane)) {
      return this.#refuse(claim, `there is no group for lane ${claim.lane}`);
    }
    if (request.body === null) return refusal(400, "bad-request", "a link stream has a body");
    this.#events.onHandshake?.(claim.from, answered.clusterId);
    return accept === undefined
      ? this.#accept(claim, answered, request.body)
      : this.#acceptChannel(claim, answered, request.body, accept);
  };

  /** Ends the streams whose keys are no longer valid. */
  review(): void {
    const { roster, keys } = this.#options.identity;
    for (const { from, answered, stream } of [...this.#accepted]) {
      if (roster.nodeOf(answered.remote) !== from || !holds(keys, answered.own.publicKey)) stream.stop();
    }
  }

  close(): void {
    for (const { stream } of [...this.#accepted]) stream.stop();
  }

  #readClaim(headers: Headers): Claim | null {
    const [from, lane] = [headerNames.from, headerNames.lane].map((name) => headers.get(name) ?? "");
    if (![from, lane].every((number) => /^[0-9]{1,6}$/.test(number!))) return null;
    return { from: Number(from), to: this.#options.identity.self, lane: Number(lane) };
  }

  #challenge(detail: string): Response {
    return refusal(401, "unauthenticated", detail, { [headerNames.nonce]: this.#nonces.issue() });
  }

  #refuse({ from }: Claim, why: string, told = why, clusterId?: string): Response {
    this.#refused++;
    if (
      this.#options.identity.hasLeft?.(from) && !areDifferentClusters(clusterId, this.#options.clusterId?.())
    ) {
      // Only the removed node's operator has to act, so nothing is logged here.
      return refusal(410, "forbidden", "the cluster has removed this node");
    }
    this.#events.onNotice(`Cannot accept a sender that claims to be node ${from}: ${why}`);
    return refusal(403, "forbidden", told);
  }

  #accept(claim: Claim, answered: Answered, body: ReadableStream<Uint8Array>): Response {
    const { from, lane } = claim;
    const place = `${from} ${lane}`;
    const stream = new Incoming(this.#options.runtime, { body, key: answered.keys.receive }, {
      onConfirmed: () => {
        // A peer has one stream per lane, so a second one means that the first is dead.
        this.#open.get(place)?.stop();
        this.#open.set(place, stream);
        this.#events.onOpen(from, lane);
      },
      onFrame: (frame) => this.#events.onFrame(from, frame),
      onMalformed: (reason) =>
        this.#events.onNotice(`Cannot read the link stream of node ${from}: ${reason}`),
      onEnd: () => {
        this.#accepted.delete(accepted);
        if (this.#open.get(place) === stream) this.#open.delete(place);
      },
    });
    const accepted: AcceptedStream = { from, answered, stream };
    this.#accepted.add(accepted);
    return acceptance(stream.answer, answered);
  }

  #acceptChannel(
    { from }: Claim,
    answered: Answered,
    body: ReadableStream<Uint8Array>,
    accept: AcceptChannel,
  ): Response {
    const onEnd = (): void => void this.#accepted.delete(accepted);
    const stream = answerChannel(body, {
      runtime: this.#options.runtime,
      keys: answered.keys,
      accept,
      onEnd,
    });
    const accepted: AcceptedStream = { from, answered, stream };
    this.#accepted.add(accepted);
    return acceptance(stream.answer, answered);
  }
}

function acceptance(body: ReadableStream<Uint8Array>, { headers }: Answered): Response {
  return new Response(body, {
    headers: { "content-type": "application/octet-stream", "cache-control": "no-store", ...headers },
  });
}

function refusal(
  status: number,
  code: string,
  detail: string,
  headers: Readonly<Record<string, string>> = {},
): Response {
  return problem("Cannot open a link stream", { status, code, detail, headers });
}

/**
 * The responder of the join handshake, in which a node listed by a join token presents its static key. The
 * key is durable before the node gets a confirmation. A sender that does not know the cluster configuration
 * costs a few hashes. One that knows it but has no token costs one handshake, and handshakes run one at a
 * time.
 */
import type { NodeId } from "../../../../core/ids.ts";
import type { Topology } from "../../../../core/topology.ts";
import type { Runtime } from "../../../runtime.ts";
import { HandshakeBudget } from "../handshake_budget.ts";
import { type Identity, ownKeys } from "../keys/identity.ts";
import { keyText } from "../keys/key.ts";
import { randomBytes } from "../keys/node_key.ts";
import { headerNames, problem } from "../requests.ts";
import { addressedKey, parseJoinRequest, repeatStatus, respondToJoinRequest } from "./handshake.ts";
import type { JoinEvent, JoinListing, Joins } from "../keys/joins.ts";
import { isExpired } from "./token.ts";

/**
 * Rate limit for senders that know the cluster configuration. Nodes join one by one, and back off between
 * attempts.
 */
const requestRate = { perSecond: 20, burst: 80 } as const;
/** Each kind of event is reported once for each token, until this many have been reported. */
const reportedMax = 256;

const text: TextEncoder = new TextEncoder();

export interface JoinResponderOptions {
  readonly runtime: Runtime;
  readonly topology: Topology;
  readonly identity: Identity;
}

export class JoinResponder {
  readonly #options: JoinResponderOptions;
  readonly #onNotice: (sentence: string) => void;
  readonly #requests = new HandshakeBudget(requestRate);
  readonly #told = new Set<string>();
  /** The MAC key for the challenges that initiators must echo in their second request. */
  readonly #challengeKey: Uint8Array;
  #refused = 0;

  constructor(options: JoinResponderOptions, onNotice: (sentence: string) => void) {
    this.#options = options;
    this.#onNotice = onNotice;
    this.#challengeKey = randomBytes(32, options.runtime.entropy);
  }

  /** The number of refused join handshakes. */
  get refused(): number {
    return this.#refused;
  }

  /** Everything needed is in the headers; the body is ignored. */
  async fetch(request: Request, host: string): Promise<Response> {
    if (request.method !== "POST") return refusal(405, "bad-request", "a join request must be a POST");
    const sender = request.headers.get(headerNames.from) ?? "";
    const parsed = parseJoinRequest(request.headers.get(headerNames.handshake) ?? "");
    if (!/^[0-9]{1,6}$/.test(sender) || parsed === null) {
      return refusal(400, "bad-request", "a join request must have a sender and a handshake");
    }
    const from = Number(sender);
    const { joins } = this.#options.identity;
    const listing = from === this.#options.identity.self ? null : joins?.listingOf(from) ?? null;
    if (joins === undefined || listing === null) return this.#refuse(from, "no join token is listed for it");
    const { runtime, identity } = this.#options;
    if (isExpired(listing, identity.time?.() ?? runtime.clock.now().wall) && joins.learnedOf(from) === null) {
      this.#reportOnce(joins, listing.text, {
        kind: "join-expired",
        peer: this.#nameOf(from),
        of: this.#nameOf(from),
      });
      return this.#refuse(from, "its join token has expired");
    }
    const own = addressedKey(runtime.cryptography, parsed, listing.publicKey, ownersOf(identity));
    if (own === null) {
      return this.#refuse(
        from,
        "it addresses a key that this node does not hold, or uses a token that is not listed",
      );
    }
    if (!this.#requests.take(host, runtime.clock.now().mono)) {
      return refusal(429, "overloaded", "too many join requests");
    }
    const answered = respondToJoinRequest({
      cryptography: runtime.cryptography,
      parties: { cluster: identity.cluster, from, to: identity.self },
      own,
      token: listing.publicKey,
      staticKey: ownKeys(identity)[0]!.publicKey,
      challengeFor: (key) =>
        runtime.cryptography.hmacSha256(
          this.#challengeKey,
          text.encode(`${from} ${listing.text} ${keyText(key)}`),
        ),
      ephemeral: randomBytes(32, runtime.entropy),
    }, parsed.message);
    if (answered === null) {
      return this.#refuse(from, "it does not hold its listed token, or belongs to another cluster");
    }
    const { key, isProved, response } = answered;
    // A known key needs no proof, because nothing is stored for it.
    const known = joins.learnedOf(from);
    if (isProved) return await this.#learn(joins, { from, listing, key, response });
    return acceptance(known !== null && keyText(known) === keyText(key) ? 200 : repeatStatus, response);
  }

  async #learn(
    joins: Joins,
    { from, listing, key, response }: {
      readonly from: NodeId;
      readonly listing: JoinListing;
      readonly key: Uint8Array;
      readonly response: string;
    },
  ): Promise<Response> {
    const peer = this.#nameOf(from);
    const by = this.#nameOf(this.#options.identity.self);
    const result = await joins.learn(from, listing, key).catch((error: Error) => error);
    if (result instanceof Error) {
      this.#onNotice(`Cannot store the key of node ${peer}: ${result.message}`);
      return refusal(503, "internal", "the key cannot be stored now");
    }
    switch (result) {
      case "another": {
        const known = joins.learnedOf(from);
        const [mine, other] = [known === null ? "another key" : keyText(known), keyText(key)];
        this.#reportOnce(joins, listing.text, { kind: "join-used-twice", peer, key: mine, other });
        return this.#refuse(from, `its join token has been used for another key before`, 409);
      }
      case "taken":
        this.#reportOnce(joins, listing.text, {
          kind: "join-refused",
          peer,
          by,
          reason: "the key it presents belongs to another node or a token",
        });
        return this.#refuse(from, "the key it presents belongs to another node or a token", 409);
      case "unlisted":
        return this.#refuse(from, "its join token is no longer listed");
      case "learned":
        joins.tell({ kind: "key-learned", peer, key: keyText(key) });
    }
    return acceptance(200, response);
  }

  /** Only a sender that holds the token learns that it was already used; others get no reason. */
  #refuse(from: NodeId, why: string, status = 403): Response {
    this.#refused++;
    this.#onNotice(`Cannot accept a join request that claims to be from node ${from}: ${why}`);
    return status === 409 ? refusal(409, "key-reused", why) : refusal(403, "forbidden", "access denied");
  }

  #reportOnce(joins: Joins, listing: string, event: JoinEvent): void {
    const told = `${event.kind} ${listing}`;
    if (this.#told.has(told) || this.#told.size >= reportedMax) return;
    this.#told.add(told);
    joins.tell(event);
  }

  #nameOf(node: NodeId): string {
    return this.#options.topology.nodes.find(({ id }) => id === node)?.name ?? String(node);
  }
}

function acceptance(status: number, response: string): Response {
  return new Response("welcome\n", {
    status,
    headers: { [headerNames.handshake]: response, "cache-control": "no-store" },
  });
}

/** The keys by which a peer may address this node: its static keys, and its token while that is listed. */
function ownersOf({ keys, joins }: Identity): Identity["keys"] {
  const token = joins?.token ?? null;
  return token === null ? keys : [...keys, token];
}

function refusal(status: number, code: string, detail: string): Response {
  return problem("Cannot accept the join request", { status, code, detail });
}

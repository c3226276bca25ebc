/**
 * Rate limits for the work that unauthenticated senders can cause: stateless replies and handshakes. Also
 * decides when a handshake needs a cookie.
 */
import type { Millis, NodeId } from "../../../../core/ids.ts";
import { Bucket, Buckets, type Rate } from "../bucket.ts";
import { HandshakeBudget, subnet } from "../handshake_budget.ts";
import type { Address } from "./address.ts";

/** A handshake costs a fraction of a millisecond, so this rate uses a few percent of a core. */
export const handshakeRate: Rate = { perSecond: 64, burst: 128 };
/** Handshakes without a cookie. A whole cluster may start at the same moment. */
const unprovedRate: Rate = { perSecond: 16, burst: 64 };
const handshakeRatePerPeer: Rate = { perSecond: 4, burst: 16 };
const replyRate: Rate = { perSecond: 1_000, burst: 200 };
const replyRateEach: Rate = { perSecond: 100, burst: 50 };
/** Unauthenticated senders must not be able to flood the log. */
const noticeRate: Rate = { perSecond: 0.1, burst: 5 };
const subnetsMax = 1_024;
const peersMax = 1_024;

export class Limits {
  /** For senders that have shown a cookie. */
  readonly proved: HandshakeBudget = new HandshakeBudget(handshakeRate);
  readonly #unproved = new Bucket(unprovedRate);
  readonly #handshakesPerPeer: Buckets<NodeId> = new Buckets(handshakeRatePerPeer, peersMax);
  readonly #replies = new Bucket(replyRate);
  readonly #notices = new Bucket(noticeRate);
  readonly #repliesEach: Buckets<string> = new Buckets(replyRateEach, subnetsMax);

  /** If not, the sender needs a cookie. Its address may be forged, so nothing is charged to that. */
  mayAgreeUnproved(now: Millis): boolean {
    return this.#unproved.take(now);
  }

  /** Call only for an authenticated peer. */
  mayAgreeWith(peer: NodeId, now: Millis): boolean {
    return this.#handshakesPerPeer.take(peer, now);
  }

  mayTell(now: Millis): boolean {
    return this.#notices.take(now);
  }

  /** For resets and version replies, which no handshake depends on. */
  mayReply({ host }: Address, now: Millis): boolean {
    return this.#repliesEach.take(subnet(host), now) && this.#replies.take(now);
  }
}

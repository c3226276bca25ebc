/** Finds the session of a request, so that it does not have to be passed through every parser. */
import { withTrail } from "../../../services/call/peers/trail.ts";
import { withTimer } from "../../../services/phases.ts";
import type { Admitted } from "../../access/admission.ts";
import type { Need } from "../../access/needs.ts";
import type { Session } from "../../access/session.ts";

/** A property is cheaper than a WeakMap, for every access and for the garbage collector. */
const key: unique symbol = Symbol("session");

type WithSession = Request & { [key]?: Session };

export function attachSession(request: Request, session: Session): void {
  (request as WithSession)[key] = session;
}

/** Undefined for a request to a public route. */
export function sessionOf(request: Request): Session | undefined {
  return (request as WithSession)[key];
}

/**
 * Every call is authorized when it is made. This is for a request that has to be refused earlier: before its body is read,
 * before the first of several calls, or because HEAD makes no call. Throws `forbidden`.
 */
export function authorize(request: Request, needs: readonly Need[]): void {
  sessionOf(request)!.authorize(needs);
}

/** Returns the options of a call, after which the response names the node that has served it. */
export function traced<T extends object>(request: Request, options: T): T {
  return withTrail(options, sessionOf(request)?.trail);
}

/** Returns the options of a call that is not a stream. The boundary then need not copy them to measure it. */
export function timed<T extends object>(request: Request, options: T): T {
  return withTimer(options, sessionOf(request)?.timer);
}

/** For an admitted request that may wait: aborts when its client leaves, or its token is revoked. */
export function waitSignal(request: Request): AbortSignal {
  return sessionOf(request)?.whileValid(request.signal) ?? request.signal;
}

/** Undefined for a request that is exempt from admission control. */
export function admittedOf(request: Request): Admitted | undefined {
  return sessionOf(request)?.admitted;
}

/** The limits of the HTTP API, in addition to those of the services. */
import { defaultServiceLimits, type ServiceLimits } from "../../../services/limits.ts";

export interface HttpLimits extends ServiceLimits {
  /** For a body with a batch of records. It is larger than the records in it, because of its encoding. */
  readonly batchBodyBytesMax: number;
  readonly waitMsMax: number;
  /** The interval of heartbeats on an idle stream, so that proxies keep the connection open. */
  readonly heartbeatMs: number;
  /** A stream is ended when its client has read nothing for this long although data was waiting. */
  readonly stallMs: number;
}

export const defaultHttpLimits: HttpLimits = {
  ...defaultServiceLimits,
  batchBodyBytesMax: 2 << 20,
  waitMsMax: 60_000,
  heartbeatMs: 15_000,
  stallMs: 30_000,
};

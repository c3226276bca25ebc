/**
 * The certificate that a port serves. Its files are polled by path, which follows the symbolic links that certbot and
 * Kubernetes replace. An invalid pair changes nothing.
 */
import type { Happening } from "../health/event.ts";
import type { Clock, HttpServer, PemPair } from "../runtime.ts";
import { fileMark } from "../runtime/system.ts";
import { type Certificate, loadCertificate, type PairSources } from "./load.ts";
import { isPemText, unusable } from "./pem.ts";

export type CertificateEvent = Extract<Happening, { kind: "certificate-changed" | "certificate-refused" }>;

const pollMs = 1_000;
/** Longer than an idle node's heartbeat interval, so that a poll shares a wake-up with a heartbeat. */
const pollGraceMs = 300;

export class ServedCertificate {
  readonly #sources: PairSources;
  #current: Certificate;
  /** The marks of the files at the last poll, when they were last loaded, and when a refusal was last reported. */
  #seen: string | null = null;
  #loaded: string | null = null;
  #reported: string | null = null;
  #cancel: () => void = () => {};
  #isStopped = false;

  private constructor(sources: PairSources, current: Certificate) {
    this.#sources = sources;
    this.#current = current;
  }

  /**
   * Null if neither is given. Throws `config`. An expired certificate is accepted, because the node's groups need the
   * node even while clients refuse it.
   */
  static async load({ cert, key }: Partial<PairSources> = {}): Promise<ServedCertificate | null> {
    if (cert === undefined && key === undefined) return null;
    if (cert === undefined) throw unusable("tls.key", "tls.cert is not set; TLS needs both");
    if (key === undefined) throw unusable("tls.cert", "tls.key is not set; TLS needs both");
    return new ServedCertificate({ cert, key }, await loadCertificate({ cert, key }));
  }

  get current(): Certificate {
    return this.#current;
  }

  /** Why clients refuse the current certificate at this time; null if its dates are valid. */
  get dateProblem(): string | null {
    return dateProblemOf(this.#current);
  }

  /** Whether the certificate is for this DNS name, given in lower case. */
  covers(name: string): boolean {
    const wildcard = name.replace(/^[^.]+/, "*");
    return this.#current.hosts.some((host) => [name, wildcard].includes(host.toLowerCase()));
  }

  /** Keeps the servers' certificate up to date until `stop`. */
  follow(
    servers: readonly Pick<HttpServer, "changeCertificate">[],
    clock: Clock,
    tell: (event: CertificateEvent) => void,
  ): void {
    if (this.#isStopped || this.#files.length === 0) return;
    const changeCertificate = async (pair: PemPair): Promise<void> => {
      for (const server of servers) await server.changeCertificate!(pair);
    };
    const poll = (): void =>
      void this.poll({ changeCertificate }, tell).then(() => this.follow(servers, clock, tell));
    this.#cancel = clock.wakeAt(clock.now().mono + pollMs, poll, pollGraceMs);
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel();
  }

  /** Never rejects. Calls must not overlap. */
  async poll(
    server: Pick<HttpServer, "changeCertificate">,
    tell: (event: CertificateEvent) => void,
  ): Promise<void> {
    const mark = await this.#mark();
    // Two polls must agree: the key may not have been replaced yet, and half of a chain looks valid.
    const isSettled = mark === this.#seen;
    this.#seen = mark;
    if (!isSettled || mark === this.#loaded) return;
    try {
      const next = await loadCertificate(this.#sources);
      if (this.#isStopped || mark !== await this.#mark()) return;
      if (next.pair.cert === this.#current.pair.cert) return void (this.#loaded = mark);
      const problem = dateProblemOf(next);
      if (problem !== null) throw unusable("tls.cert", problem);
      // Files are read again until they are valid, but a pair that the server refuses is offered only once.
      this.#loaded = mark;
      await server.changeCertificate!(next.pair);
      this.#current = next;
      tell({
        kind: "certificate-changed",
        serial: next.serial,
        expires: new Date(next.expiresAtMs).toISOString(),
      });
    } catch (error) {
      if (this.#isStopped || mark === this.#reported || mark !== await this.#mark()) return;
      this.#reported = mark;
      tell({ kind: "certificate-refused", reason: (error as Error).message });
    }
  }

  get #files(): string[] {
    return [this.#sources.cert, this.#sources.key].filter((source) => !isPemText(source));
  }

  async #mark(): Promise<string> {
    return (await Promise.all(this.#files.map(fileMark))).join(" ");
  }
}

function dateProblemOf({ validFromMs, expiresAtMs }: Certificate): string | null {
  const now = Date.now();
  if (now > expiresAtMs) return `it expired at ${new Date(expiresAtMs).toISOString()}`;
  return now < validFromMs ? `it is not valid before ${new Date(validFromMs).toISOString()}` : null;
}

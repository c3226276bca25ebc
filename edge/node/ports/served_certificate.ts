/** The certificate that a node serves, and its CAs. Changed files are reloaded, except `ca`; invalid ones change nothing. */
import type { Happening } from "../../health/event.ts";
import type { Clock, HttpServer, PemPair } from "../../runtime.ts";
import type { CertificateFacts } from "../../runtime/x509.ts";
import {
  type Certificate,
  loadAuthorities,
  loadCertificate,
  type PairSources,
} from "../../security/tls/load.ts";
import { unusable } from "../../security/tls/pem.ts";
import { PolledFiles } from "../../security/tls/polled_files.ts";
import {
  authoritiesProblem,
  chainProblem,
  factsIn,
  issuerExpiry,
  nextExpiry,
} from "../../security/tls/validity.ts";

export type CertificateEvent = Extract<Happening, { kind: "certificate-changed" | "certificate-refused" }>;

interface Sources extends PairSources {
  readonly ca?: string | undefined;
  readonly etcdClientCa?: string | undefined;
}

interface TlsServer extends Pick<HttpServer, "changeCertificate"> {
  changeClientCa?(pem: string): void;
}

type CaSetting = "tls.ca" | "tls.etcdClientCa";

interface Authorities {
  readonly pem: string;
  readonly facts: readonly CertificateFacts[];
}

const pollMs = 1_000;
/** Longer than an idle node's heartbeat interval, so that a poll shares a wake-up with a heartbeat. */
const pollGraceMs = 300;

export class ServedCertificate {
  readonly #sources: Sources;
  #current: Certificate;
  readonly #authorities = new Map<CaSetting, Authorities>();
  readonly #pairFiles: PolledFiles;
  readonly #clientCaFiles: PolledFiles;
  #cancel: () => void = () => {};
  #isStopped = false;

  private constructor(sources: Sources, current: Certificate) {
    this.#sources = sources;
    this.#current = current;
    this.#pairFiles = new PolledFiles([sources.cert, sources.key]);
    this.#clientCaFiles = new PolledFiles([sources.etcdClientCa]);
  }

  /**
   * Null if neither is given. Throws `config`. An expired certificate is accepted, because the node's groups need the
   * node even while clients refuse it.
   */
  static async load(
    { cert, key, ca, etcdClientCa }: Partial<Sources> = {},
  ): Promise<ServedCertificate | null> {
    if (cert === undefined && key === undefined) return null;
    if (cert === undefined) throw unusable("tls.key", "tls.cert is not set; TLS needs both");
    if (key === undefined) throw unusable("tls.cert", "tls.key is not set; TLS needs both");
    const served = new ServedCertificate({ cert, key, etcdClientCa }, await loadCertificate({ cert, key }));
    for (const [setting, source] of [["tls.ca", ca], ["tls.etcdClientCa", etcdClientCa]] as const) {
      if (source !== undefined) served.#authorities.set(setting, await authoritiesOf(source, setting));
    }
    return served;
  }

  get current(): Certificate {
    return this.#current;
  }

  /** The CAs of the etcd port's clients, in PEM. */
  get clientCa(): string | undefined {
    return this.#authorities.get("tls.etcdClientCa")?.pem;
  }

  /** A sentence for each setting whose dates make connections fail now. */
  get dateProblems(): string[] {
    const problem = chainProblem(this.#current.chain);
    return [
      ...problem === null ? [] : [`Clients will refuse the certificate of tls.cert: ${problem}`],
      ...[...this.#authorities].flatMap(([setting, { facts }]) => {
        const problem = authoritiesProblem(facts);
        return problem === null ? [] : [`Cannot verify certificates with ${setting}: ${problem}`];
      }),
    ];
  }

  /** By setting, in Unix time. */
  get caExpiries(): [setting: string, atMs: number][] {
    return Array.from(this.#authorities, ([setting, { facts }]) => [
      setting,
      setting === "tls.ca" ? issuerExpiry(facts, this.#current.chain) : nextExpiry(facts),
    ]);
  }

  /** Whether the certificate is for this DNS name, given in lower case. */
  covers(name: string): boolean {
    const wildcard = name.replace(/^[^.]+/, "*");
    return this.#current.hosts.some((host) => [name, wildcard].includes(host.toLowerCase()));
  }

  /** Keeps the servers' certificate up to date until `stop`. */
  follow(
    servers: readonly TlsServer[],
    clock: Clock,
    tell: (event: CertificateEvent) => void,
  ): void {
    if (this.#isStopped || this.#pairFiles.paths.length + this.#clientCaFiles.paths.length === 0) return;
    const changeCertificate = async (pair: PemPair): Promise<void> => {
      for (const server of servers) await server.changeCertificate!(pair);
    };
    const changeClientCa = (pem: string): void => servers.forEach((server) => server.changeClientCa?.(pem));
    const poll = (): void =>
      void this.poll({ changeCertificate, changeClientCa }, tell).then(() =>
        this.follow(servers, clock, tell)
      );
    this.#cancel = clock.wakeAt(clock.now().mono + pollMs, poll, pollGraceMs);
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel();
  }

  /** Never rejects. Calls must not overlap. */
  async poll(server: TlsServer, tell: (event: CertificateEvent) => void): Promise<void> {
    for (const reason of [await this.#pollPair(server, tell), await this.#pollClientCa(server, tell)]) {
      if (reason !== null && !this.#isStopped) tell({ kind: "certificate-refused", reason });
    }
  }

  #pollPair(server: TlsServer, tell: (event: CertificateEvent) => void): Promise<string | null> {
    const isNew = ({ pair }: Certificate): boolean => pair.cert !== this.#current.pair.cert;
    return this.#pairFiles.poll(async () => {
      const next = await loadCertificate(this.#sources);
      const problem = chainProblem(next.chain);
      if (isNew(next) && problem !== null) throw unusable("tls.cert", problem);
      return next;
    }, async (next) => {
      if (this.#isStopped || !isNew(next)) return;
      await server.changeCertificate!(next.pair);
      this.#current = next;
      tell({
        kind: "certificate-changed",
        serial: next.serial,
        expires: new Date(next.expiresAtMs).toISOString(),
      });
    });
  }

  #pollClientCa(server: TlsServer, tell: (event: CertificateEvent) => void): Promise<string | null> {
    return this.#clientCaFiles.poll(async () => {
      const next = await authoritiesOf(this.#sources.etcdClientCa!, "tls.etcdClientCa");
      const problem = authoritiesProblem(next.facts);
      if (next.pem !== this.clientCa && problem !== null) throw unusable("tls.etcdClientCa", problem);
      return next;
    }, (next) => {
      if (this.#isStopped || next.pem === this.clientCa) return;
      server.changeClientCa?.(next.pem);
      this.#authorities.set("tls.etcdClientCa", next);
      const expires = new Date(nextExpiry(next.facts)).toISOString();
      tell({
        kind: "certificate-changed",
        setting: "tls.etcdClientCa",
        serial: next.facts[0]!.serial,
        expires,
      });
    });
  }
}

async function authoritiesOf(source: string, setting: CaSetting): Promise<Authorities> {
  const pem = await loadAuthorities(source, setting);
  return { pem, facts: factsIn(pem) };
}

/** Kubernetes around a simulated cluster: the kubelet's probes, and the API server's rule for evictions, as the generated manifest sets them. */
import { kubernetes } from "../../edge/cli/deploy/kubernetes.ts";
import type { Plan } from "../../edge/cli/deploy/platform.ts";
import type { Cluster } from "./cluster.ts";

const manifest = String(
  kubernetes.files(
    {
      label: "carillon",
      image: "carillon:1",
      nodes: [{ name: "carillon-0" }],
      regions: [],
    } as unknown as Plan,
  )["nodes.yaml"],
);
const [, path, period] = /readinessProbe:\n.*path: "?([^,"]*).*\n *periodSeconds: (\d+)/.exec(manifest)!;
const generatedMax = Number(/maxUnavailable: (\d+)/.exec(manifest)![1]);
const evictsUnready = manifest.includes("unhealthyPodEvictionPolicy: AlwaysAllow");
const preStopMs = 1_000 * Number(/preStop.*"(\d+)"/.exec(manifest)![1]);
const failureThreshold = 3;
const timeoutMs = 5_000;

interface Pod {
  phase: "running" | "terminating" | "stopped";
  isReady: boolean;
  failures: number;
}

export class Pods implements Disposable {
  readonly #cluster: Cluster;
  readonly #pods = new Map<string, Pod>();
  #isOver = false;
  /** Of the disruption budget, which an operator may patch. */
  maxUnavailable = generatedMax;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    for (const name of cluster.names) this.#watch(name);
  }

  get unready(): string[] {
    return this.#cluster.names.filter((name) => !this.#isHealthy(name));
  }

  /** The pods that have stopped, or are about to. */
  get gone(): string[] {
    return this.#cluster.names.filter((name) => this.#pods.get(name)!.phase !== "running");
  }

  /** Asks for all evictions at the same moment, and returns those that are granted. */
  evict(...names: readonly string[]): string[] {
    return names.filter((name) => {
      const pod = this.#pods.get(name)!;
      if (pod.phase !== "running") return false;
      const allowed = this.maxUnavailable - this.unready.length;
      if (pod.isReady ? allowed < 1 : !evictsUnready && allowed < 0) return false;
      pod.phase = "terminating";
      void this.#cluster.sleep(preStopMs).then(() => this.#isOver || this.crash(name));
      return true;
    });
  }

  crash(...names: readonly string[]): void {
    for (const name of names.filter((name) => this.#pods.get(name)!.phase !== "stopped")) {
      this.#cluster.kill(name);
      this.#pods.get(name)!.phase = "stopped";
    }
  }

  async start(...names: readonly string[]): Promise<void> {
    await this.#cluster.open(...names);
    for (const name of names) this.#watch(name);
  }

  [Symbol.dispose](): void {
    this.#isOver = true;
  }

  #isHealthy(name: string): boolean {
    const { phase, isReady } = this.#pods.get(name)!;
    return phase === "running" && isReady;
  }

  #watch(name: string): void {
    const pod: Pod = { phase: "running", isReady: false, failures: 0 };
    this.#pods.set(name, pod);
    void this.#probe(name, pod);
  }

  async #probe(name: string, pod: Pod): Promise<void> {
    const cluster = this.#cluster;
    while (!this.#isOver && pod.phase !== "stopped") {
      const next = cluster.sleep(1_000 * Number(period));
      const response = fetch(cluster.url(name) + path).then(
        async (response) => await response.text() !== "" && response.ok,
      ).catch(() => false);
      const passed = await Promise.race([response, cluster.sleep(timeoutMs)]);
      pod.failures = passed ? 0 : pod.failures + 1;
      if (passed || pod.failures >= failureThreshold) pod.isReady = passed === true;
      await next;
    }
  }
}

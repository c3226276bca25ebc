/** What Kubernetes reports about a pod. */
import { printable } from "../../util/escape.ts";

interface Cause {
  readonly reason?: string;
  readonly message?: string;
}

interface ContainerState {
  readonly running?: object;
  readonly terminated?: Cause & { readonly exitCode: number };
  readonly waiting?: Cause;
}

interface ContainerStatus {
  readonly name: string;
  readonly state?: ContainerState;
  readonly lastState?: ContainerState;
}

export interface Pod {
  readonly metadata: {
    readonly uid?: string;
    readonly annotations?: Readonly<Record<string, string>>;
    readonly deletionTimestamp?: string;
  };
  readonly spec?: { readonly containers: readonly { readonly name: string; readonly image: string }[] };
  readonly status?: Cause & {
    readonly conditions?: readonly (Cause & { readonly type: string; readonly status: string })[];
    readonly initContainerStatuses?: readonly ContainerStatus[];
    readonly containerStatuses?: readonly ContainerStatus[];
  };
}

export interface Event extends Cause {
  readonly lastTimestamp?: string | null;
}

export const outOfMemory = "it was killed at its memory limit (OOMKilled); raise node.memoryMb and the limit";

const starting = [undefined, "ContainerCreating", "PodInitializing"];

export function containerOf(pod: Pod | null): ContainerStatus | undefined {
  return pod?.status?.containerStatuses?.find(({ name }) => name === "carillon");
}

/** Undefined if it is only starting. `warnings` returns the events of the pod or, without one, of its StatefulSet. */
export async function whyNotRunning(
  pod: Pod | null,
  warnings: () => Promise<readonly Event[]>,
): Promise<string | undefined> {
  if (pod?.metadata.deletionTimestamp !== undefined) return "its pod is terminating";
  const { conditions = [], initContainerStatuses = [], containerStatuses = [] } = pod?.status ?? {};
  const unscheduled = conditions.find(({ type, status }) => type === "PodScheduled" && status === "False");
  if (unscheduled !== undefined) return `it cannot be scheduled: ${textOf(unscheduled)}`;
  if (pod?.status?.reason !== undefined) return textOf(pod.status);
  for (const { name, state, lastState } of [...initContainerStatuses, ...containerStatuses]) {
    const ended = state?.terminated ?? (state?.waiting && lastState?.terminated);
    if (ended?.reason === "OOMKilled") return outOfMemory;
    if (ended?.exitCode) return `its container ${name} has exited with code ${ended.exitCode}`;
    if (!starting.includes(state?.waiting?.reason)) return textOf(state!.waiting!);
  }
  // Only an event reports a volume that cannot be mounted, or a pod that a quota forbids.
  const last = (await warnings())
    .toSorted((one, other) => (one.lastTimestamp ?? "").localeCompare(other.lastTimestamp ?? "")).at(-1);
  return last && `last warning: ${textOf(last)}`;
}

function textOf({ reason, message }: Cause): string {
  return printable([reason, message].filter(Boolean).join(": "));
}

/** Grows volumes. Kubernetes refuses any change of a StatefulSet's claim templates, so the claims and the set are changed separately. */
import { errorFrom } from "../../../core/reasons.ts";
import type { Ran } from "../../runtime/subprocess.ts";
import { kustomizationFile } from "../deploy/files.ts";
import { complaintOf, jsonOf, outputOf } from "./workspace.ts";

export type Kubectl = (...words: readonly string[]) => Promise<Ran>;

interface Claim {
  readonly metadata: { readonly name: string };
  readonly spec: { readonly resources: { readonly requests: { readonly storage: string } } };
  readonly status?: { readonly capacity?: { readonly storage: string } };
}

export interface ClaimingSet {
  readonly metadata: { readonly name: string };
  readonly spec?: { readonly replicas?: number; readonly volumeClaimTemplates?: readonly Claim[] };
}

export interface Resizing<Manifest> {
  /** What Kubernetes accepts before `grow`, and after it. A volume never shrinks. */
  readonly before: Manifest;
  readonly after: Manifest;
  /** Restarts no pod. The set must be applied next. */
  grow(): Promise<void>;
}

/** Changes nothing yet. Throws if a volume cannot be expanded. */
export async function resizingOf<Manifest extends ClaimingSet>(
  kubectl: Kubectl,
  set: Manifest,
): Promise<Resizing<Manifest>> {
  const { name } = set.metadata;
  const live = set.spec?.volumeClaimTemplates && await get<ClaimingSet>(kubectl, "statefulset", name);
  const sizeNow = (template: Claim): string =>
    sizeOf(
      live?.spec?.volumeClaimTemplates?.find((one) => one.metadata.name === template.metadata.name) ??
        template,
    );
  const grows = (template: Claim): boolean => bytesIn(sizeOf(template)) > bytesIn(sizeNow(template));
  const before = live ? withSizes(set, sizeNow) : set;
  const growing = set.spec?.volumeClaimTemplates?.filter(grows) ?? [];
  if (growing.length === 0) return { before, after: before, grow: () => Promise.resolve() };

  const due = (await smallClaims(kubectl, set, growing)).filter(({ claim, size }) =>
    bytesIn(sizeOf(claim)) < bytesIn(size)
  );
  const expand = async (...flags: readonly string[]): Promise<void> => {
    for (const { claim, size } of due) {
      const patch = `--patch=${JSON.stringify({ spec: { resources: { requests: { storage: size } } } })}`;
      const ran = await kubectl("patch", "pvc", claim.metadata.name, "--type=merge", patch, ...flags);
      if (ran.code === 0) continue;
      throw errorFrom("check-failed", {
        action: `grow the volume ${claim.metadata.name} to ${size}`,
        text: complaintOf(ran),
        remark: ". No pod was changed. Its storage class must have allowVolumeExpansion: true. " +
          `If it cannot expand volumes, put the size ${sizeOf(claim)} back into ${kustomizationFile}`,
      });
    }
  };
  await expand("--dry-run=server");
  return {
    before,
    after: withSizes(set, (template) => grows(template) ? sizeOf(template) : sizeNow(template)),
    async grow() {
      // The claims come first, because only the set's old size tells a repeated rollout that they are due.
      await expand();
      const ran = await kubectl("delete", "statefulset", name, "--cascade=orphan", "--timeout=45s");
      outputOf(`replace the StatefulSet ${name}, whose pods keep running`, ran);
    },
  };
}

/** A warning for each size in the files that is not in effect. */
export async function sizeWarnings(kubectl: Kubectl, set: ClaimingSet): Promise<string[]> {
  const templates = set.spec?.volumeClaimTemplates ?? [];
  const live = templates.length === 0
    ? null
    : await get<ClaimingSet>(kubectl, "statefulset", set.metadata.name);
  const larger = live?.spec?.volumeClaimTemplates?.flatMap((now) =>
    templates.filter((one) =>
      one.metadata.name === now.metadata.name && bytesIn(sizeOf(one)) < bytesIn(sizeOf(now))
    )
      .map((one) =>
        `the volumes of ${set.metadata.name} keep ${sizeOf(now)}, because they cannot shrink to ${
          sizeOf(one)
        }; set their size in ${kustomizationFile}`
      )
  );
  // A role may lack the right to read claims.
  const small = await smallClaims(kubectl, set, templates).catch(() => []);
  return [
    ...larger ?? [],
    ...small.map(({ claim: { metadata: { name }, status }, size }) =>
      `the volume ${name} has only ${
        status!.capacity!.storage
      } of ${size} so far; see kubectl describe pvc ${name}`
    ),
  ];
}

/** The bound claims whose volumes are smaller than their template asks for. */
async function smallClaims(
  kubectl: Kubectl,
  { metadata, spec }: ClaimingSet,
  templates: readonly Claim[],
): Promise<{ readonly claim: Claim; readonly size: string }[]> {
  const found = templates.flatMap((template) =>
    Array.from({ length: spec?.replicas ?? 1 }, async (_, ordinal) => {
      const claim = await get<Claim>(kubectl, "pvc", `${template.metadata.name}-${metadata.name}-${ordinal}`);
      const [capacity, size] = [claim?.status?.capacity?.storage, sizeOf(template)];
      return capacity !== undefined && bytesIn(capacity) < bytesIn(size) ? [{ claim: claim!, size }] : [];
    })
  );
  return (await Promise.all(found)).flat();
}

/** Null if there is no such object. */
export async function get<T>(kubectl: Kubectl, kind: string, name: string): Promise<T | null> {
  const action = `get the ${kind} ${name}`;
  const text = outputOf(action, await kubectl("get", kind, name, "--ignore-not-found", "--output=json"));
  return text.trim() === "" ? null : jsonOf<T>(action, text);
}

function withSizes<Manifest extends ClaimingSet>(set: Manifest, size: (template: Claim) => string): Manifest {
  const volumeClaimTemplates = set.spec!.volumeClaimTemplates!.map((template) => {
    const { spec, spec: { resources } } = template;
    // Kubernetes itself refuses what is no quantity.
    const storage = Number.isNaN(bytesIn(sizeOf(template))) ? sizeOf(template) : size(template);
    return { ...template, spec: { ...spec, resources: { ...resources, requests: { storage } } } };
  });
  return { ...set, spec: { ...set.spec, volumeClaimTemplates } };
}

function sizeOf({ spec }: Claim): string {
  return String(spec?.resources?.requests?.storage);
}

/** Parses a quantity such as `1.5Ti`, `500G` or `1e9`. */
function bytesIn(quantity: string): number {
  const [, number, unit, binary] = /^(.*?)(?:([kKMGTPE])(i)?)?$/.exec(quantity)!;
  return Number(number) * (binary ? 1_024 : 1_000) ** (unit ? "KMGTPE".indexOf(unit.toUpperCase()) + 1 : 0);
}

/** Where a Compose service keeps its data: `volume NAME`, or the path of a directory. On other storage, a node starts empty. */
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { printable } from "../../util/escape.ts";
import { composeOverrides } from "../deploy/files.ts";
import { volume } from "../deploy/image.ts";
import { rolloutLine } from "./rollout.ts";
import { quote } from "./workspace.ts";

interface Mount {
  readonly type: string;
  readonly source?: string | undefined;
  readonly target: string;
}

/** As `docker compose config` prints it. */
export interface Project {
  readonly name: string;
  readonly services: Readonly<Record<string, { readonly volumes?: readonly Mount[] }>>;
  readonly volumes?: Readonly<
    Record<string, { readonly name?: string; readonly driver_opts?: object; readonly driver?: string }>
  >;
}

/** As `docker inspect` prints it. */
export interface ContainerMount {
  readonly Type: string;
  readonly Name?: string;
  readonly Source: string;
  readonly Destination: string;
}

export function storageInProject({ services, volumes }: Project, service: string): string {
  return storageIn(
    (services[service]?.volumes ?? []).map((mount) =>
      mount.type === "volume" ? { ...mount, source: volumes?.[mount.source ?? ""]?.name } : mount
    ),
  );
}

/** Whether Docker keeps the data itself, so that it is gone with the volume. */
export function isPlainVolume({ volumes = {} }: Project, storage: string): boolean {
  return Object.values(volumes).some(({ name, driver, driver_opts }) =>
    `volume ${name}` === storage && driver === undefined && driver_opts === undefined
  );
}

/** Undefined if Docker Desktop hides the directory's path. */
export function storageOfContainer(mounts: readonly ContainerMount[]): string | undefined {
  const storage = storageIn(mounts.map(({ Type, Name, Source, Destination }) => ({
    type: Type,
    source: Type === "volume" ? Name : Source.replace(/^\/host_mnt(?=\/)/, ""),
    target: Destination,
  })));
  return storage.startsWith("/run/desktop/") ? undefined : storage;
}

/** Null if it mounts nothing from the directory `source`. */
export function withMountsMoved(project: Project, source: string, target: string): Project | null {
  const moved = (mount: Mount): Mount =>
    `${mount.source}/`.startsWith(`${source}/`)
      ? { ...mount, source: target + mount.source!.slice(source.length) }
      : mount;
  const services = Object.entries(project.services);
  if (services.every(([, { volumes = [] }]) => volumes.every((mount) => moved(mount) === mount))) return null;
  const entries = services.map((
    [name, service],
  ) => [name, { ...service, volumes: service.volumes?.map(moved) }]);
  return { ...project, services: Object.fromEntries(entries) };
}

export function otherStorage(path: string, node: string, had: string, wanted: string): CarillonError {
  const remove = `docker compose --project-directory ${quote(path)} rm --stop --force ${node}`;
  return errorFrom("check-failed", {
    action: `start ${node} on other storage`,
    text: printable(`its data is in ${had}, but the files now give it ${wanted}`),
    remark:
      `. It was not changed. To keep its storage, mount that in ${
        composeOverrides[0]
      }. To move it, one node at a time, ` +
      `run "${remove}". Then move its data there and run "${rolloutLine({ path }, `up ${node}`)}", ` +
      "or let it fetch the data from the other nodes. Afterwards, delete the old storage",
    next: `${remove} && ${rolloutLine({ path }, `replace ${node}`)}`,
  });
}

function storageIn(mounts: readonly Mount[]): string {
  const at = (path: string): Mount | undefined =>
    mounts.find(({ target }) => target.replace(/\/+$/, "") === path);
  const { type, source } = at(`${volume}/data`) ?? at(volume) ?? {};
  return !source
    ? "no persistent storage"
    : type === "volume"
    ? `volume ${source}`
    : source.replace(/(?<=.)\/+$/, "");
}

/** The platforms that a rollout can drive. */
import { ComposeDriver } from "./compose.ts";
import { DockerDriver } from "./docker.ts";
import type { Driver } from "./driver.ts";
import { flyDriver } from "./fly.ts";
import { kubernetesDriver } from "./kubernetes.ts";
import { SystemdDriver } from "./systemd.ts";
import type { Workspace } from "./workspace.ts";

export const drivers: Readonly<Record<string, (workspace: Workspace) => Driver>> = {
  systemd: (workspace) => new SystemdDriver(workspace),
  docker: (workspace) => new DockerDriver(workspace),
  compose: (workspace) => new ComposeDriver(workspace),
  kubernetes: kubernetesDriver,
  fly: flyDriver,
};

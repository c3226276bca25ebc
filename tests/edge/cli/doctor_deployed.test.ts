// In a generated deployment, `doctor` and the nodes advise rollouts.
import { expect, test } from "bun:test";
import { reasonOf } from "../../../core/reasons.ts";
import { parseTopology } from "../../../core/topology.ts";
import { certificateFindings } from "../../../edge/cli/doctor/certificates.ts";
import { forDeployment } from "../../../edge/cli/doctor/deployed.ts";
import { warning } from "../../../edge/cli/doctor/findings.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { heldUpgrade } from "../../../edge/cluster/status/goals.ts";
import { machineFrom } from "../../../edge/runtime/machine.ts";
import { Cluster } from "../../harness/cluster.ts";

const inUnit = (unit: string) => machineFrom(() => `0::/system.slice/system-carillon.slice/${unit}\n`, {});

test("only the generated unit and image count as deployments", () => {
  const image = { CARILLON_CONFIG: "/etc/carillon/carillon.toml", CARILLON_NODE_WHEN_REMOVED: "wait" };
  const all = [
    inUnit("carillon@fra-1.service"),
    inUnit("carillon.service"),
    machineFrom(() => null, image),
    machineFrom(() => null, {}),
  ];
  expect(all.map(({ deployment }) => deployment)).toEqual(["systemd", undefined, "container", undefined]);
});

test("a remedy keeps its region", () => {
  const finding = warning("", "", "add one: carillon nodes invite NODE --region 'eu west' --host HOST");
  expect([forDeployment(finding, "container").remedy, forDeployment(finding, undefined).remedy])
    .toEqual(["add one: carillon rollout up --add MACHINE --region 'eu west'", finding.remedy]);
});

test("a rollout renews certificates and finishes an upgrade, but does not turn TLS on", () => {
  const findings = [
    ...certificateFindings([{ name: "n1", certificateExpiresAtMs: 1 }], 2),
    warning("", "", heldUpgrade(4).next!),
    warning("", "", "see: carillon cert --help"),
  ];
  expect(findings.map((one) => forDeployment(one, "systemd").remedy!.split("carillon ")[1]))
    .toEqual(["rollout renew", "rollout finish", "cert --help"]);
});

test("under systemd, nothing advises to start or invite a node by hand", async () => {
  await using cluster = await Cluster.start(
    withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] })),
    {
      runtime: (own) => ({
        ...own,
        resources: { ...own.resources, machine: () => inUnit("carillon@n.service") },
      }),
    },
  );
  await cluster.settled();
  const { admin } = await cluster.client("n1");
  await admin.inviteNode("n3");
  expect([
    await admin.replaceNode("n2", "n2").catch(reasonOf),
    await admin.replaceNode("n2", "n3").catch(reasonOf),
  ])
    .toMatchObject([{ next: "carillon rollout --help" }, { next: "carillon rollout up n3" }]);
  cluster.kill("n2");
  await cluster.sleep(3_000);
  const { stdout } = await cluster.carillon("n1", ["doctor"]);
  expect(stdout).toMatch(/rollout up n2 .*systemctl start carillon@n2[^]*rollout up n3[^]*rollout up --add/);
  expect(stdout).not.toMatch(/carillon start|nodes invite/);
});

/** The image of `deploy fly` under Docker, with what Fly would give it: secrets as variables, IPv6, and a volume of root's. */
import { expect } from "bun:test";
import { Engine, releaseImage, testMsMax, withEngine } from "./engine.ts";
import { Writer } from "./writer.ts";

const directory = "deploy/fly";
const nodes = ["a1", "a2", "a3"];
const hostOf = (node: string): string => `app-${node}.internal`;
const addressOf = (node: string): string => `fdaa::${node}`;

/** Like a deployment on Fly, it replaces the machine and keeps the volume. */
function deploy(node: string): string {
  return `cd /w/${directory}
    [ -z "$(docker ps --all --quiet --filter name=^${node}$)" ] || { docker stop ${node}; docker rm ${node}; }
    mkdir -p /var/lib/volumes/${node}/lost+found
    docker run --detach --name ${node} --network private --ip6 ${addressOf(node)} \\
      ${nodes.map((other) => `--add-host ${hostOf(other)}=${addressOf(other)}`).join(" ")} \\
      --volume /var/lib/volumes/${node}:/var/lib/carillon --env-file secrets/token.env --env CARILLON_NODE_NAME=${node} \\
      --env "NODE_KEY=$(cat secrets/${node}.key)" --env "TLS_CA=$(cat secrets/tls/ca.crt)" \\
      --env "TLS_CERT=$(cat secrets/tls/${node}.crt)" --env "TLS_KEY=$(cat secrets/tls/${node}.key)" \\
      --env NODE_FILES=extra:$(printf shipped | base64), fly`;
}

withEngine("Fly's image runs as the node's user, and survives a deployment and a lost volume", async () => {
  await using engine = await Engine.start("docker");
  await engine.buildReleaseImage();
  engine.write(
    "/etc/hosts",
    `127.0.0.1 localhost\n${nodes.map((node) => `${addressOf(node)} ${hostOf(node)}\n`).join("")}`,
  );
  await engine.run(`carillon deploy fly --name app --nodes ${nodes} --regions fra --image ${releaseImage}
    docker build --tag fly ${directory}
    docker network create --ipv6 --subnet fdaa::/64 private
    ${nodes.map(deploy).join("\n")}`);
  const isHealthy = (node: string): string =>
    `[ "$(docker inspect --format '{{.State.Health.Status}}' ${node})" = healthy ]`;
  const urls = nodes.map((node) => `https://${hostOf(node)}:4100`);
  await engine.until(nodes.map(isHealthy).join("\n"));
  const writer = await Writer.start(engine, { directory, urls });
  expect(
    await engine.run(
      `docker exec a1 sh -c 'cd /var/lib/carillon; stat -c "%u %a %n" . node.key data tls/tls.key
      grep ^Uid /proc/1/status | cut -f 2; cat /etc/carillon/extra'`,
    ),
  ).toBe("10001 700 .\n10001 600 node.key\n10001 700 data\n10001 600 tls/tls.key\n10001\nshipped");

  for (const node of nodes) {
    await engine.run(deploy(node));
    await engine.until(isHealthy(node));
  }
  await engine.run(`docker rm --force a2; rm -r /var/lib/volumes/a2; ${deploy("a2")}`);
  await engine.until(`${isHealthy("a2")}; docker exec a2 carillon doctor`);
  await writer.finish();
  expect(writer.failures).toEqual([]);
}, testMsMax);

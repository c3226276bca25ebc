/** The manual's commands for Kubernetes, with the release's image on a real kubelet. */
import { expect } from "bun:test";
import { Engine, releaseImage, testMsMax, withEngine } from "./engine.ts";
import { Writer } from "./writer.ts";

const directory = "deploy/kubernetes";
const urls = [0, 1, 2].map((number) => `https://carillon-${number}.carillon-nodes:4100`);

withEngine("Kubernetes: a cluster is installed", async () => {
  await using engine = await Engine.start("kubernetes");
  await engine.buildReleaseImage();
  await engine.run(`carillon deploy kubernetes --image ${releaseImage}; sh ${directory}/up.sh`);
  const writer = await Writer.start(engine, { directory, urls, namespace: "default" });
  await writer.finish();
  expect(writer.failures).toEqual([]);
}, testMsMax);

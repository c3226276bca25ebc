/** Kubernetes: a StatefulSet, whose pods keep their names and volumes. A node has the name of its pod. */
import { podProbe } from "../../access/probes.ts";
import { word } from "../failure.ts";
import { addedFile, configFile } from "./files.ts";
import {
  configDirectory,
  dockerfile,
  dockerignore,
  plaintextVariable,
  storeInvitation,
  user,
  volume,
} from "./image.ts";
import {
  labelsOf,
  placement,
  podName,
  setOf,
  setsOf,
  type StatefulSet,
  unplacedNotes,
  withReplicas,
} from "./kubernetes_regions.ts";
import { kustomization } from "./kustomization.ts";
import {
  type Endpoint,
  etcdPortOf,
  hostOf,
  ownImage,
  type Plan,
  type Platform,
  ports,
  schemeOf,
  stopSeconds,
  tlsFilesIn,
} from "./platform.ts";

const secretsDirectory = "/run/secrets/carillon";
export const tokenFile: string = `${secretsDirectory}/token`;
export const tlsDirectory = "/run/carillon-tls";
const certificatesDirectory = "/run/secrets/carillon-certificates";
/** The short names work within any namespace. Full names in another namespace go in `listen.hosts`. */
const domains = ["", ".default", ".default.svc", ".default.svc.cluster.local"];

export const kubernetes: Platform = {
  usual: { nodes: ["0", "1", "2"] },
  memoryMb: 1_024,
  insteadOfPerMachine:
    "Kubernetes spreads the pods over its machines, and tells each its host; ask for more nodes with --regions and --nodes-per-region",
  token: `file:${tokenFile}`,
  tlsDirectory,
  hostsOf: (node, label) =>
    [label, setOf(node, label), hostOf(node)].flatMap((host) => domains.map((domain) => host + domain)),
  urlsOf: (plan) => setsOf(plan).map(({ name }) => `${schemeOf(plan)}://${name}:${ports.http}`),
  place(node, { index, ordinal, label }): Endpoint {
    const at = (name: string): Endpoint => {
      const host = `${name}.${label}-nodes`;
      return { name, link: `${host}:${ports.link}`, http: `http://${host}:${ports.http}` };
    };
    if (ordinal === undefined) return at(`${label}-${index}`);
    // A pod that is in an exported configuration keeps its name, and so its volume.
    return at(node.link === at(node.name).link ? node.name : podName(label, node.region ?? "local", ordinal));
  },
  files: (plan) => ({
    "kustomization.yaml": kustomization(plan),
    "nodes.yaml": manifest(plan),
    ...(plan.image === null
      ? { Dockerfile: dockerfile({ image: null, isTls: false }), ".dockerignore": dockerignore("carillon") }
      : {}),
  }),
  resized: withReplicas,
  steps: (plan) => [
    ...buildImage(plan, "."),
    "sh up.sh",
    `kubectl exec ${plan.nodes[0]!.name} -- sh -c '${withToken} carillon kv put hello world'`,
  ],
  stepsBefore: buildImage,
  notesOf: unplacedNotes,
};

const withToken = `CARILLON_TOKEN=$(cat ${tokenFile})`;

function buildImage({ image }: Plan, directory: string): string[] {
  return image !== null ? [] : [
    `docker build --tag ${ownImage} ${word(directory)}`,
    "# now make the image available to Kubernetes: push it to a registry and name it in kustomization.yaml,",
    `# or on one machine: kind load docker-image ${ownImage}`,
  ];
}

const tls = tlsFilesIn(tlsDirectory);

const copyCertificate = (plan: Plan): string =>
  `        # The Secret has the TLS keys of all nodes, and the node gets only its own. To use cert-manager, remove this
        # container and the directory secrets/tls, and mount the Secret of your Certificate as the volume "tls".
        - name: certificate
          image: carillon
          command:
            - sh
            - -c
            - 'cd ${certificatesDirectory} &&
              install -m 600 "$CARILLON_NODE_NAME.crt" ${tls.cert} &&
              install -m 600 "$CARILLON_NODE_NAME.key" ${tls.key} &&
              install -m 600 ca.crt ${tls.ca}'
          env:
            - name: CARILLON_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          resources:
${resources(plan)}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tls, mountPath: ${tlsDirectory} }
            - { name: certificates, mountPath: ${certificatesDirectory} }
`;

/** The lines that TLS adds to the pod, by where they go. */
function tlsParts(
  plan: Plan,
): Record<"probe" | "url" | "init" | "mount" | "volumes", string> {
  const { label, isTls, shipsCertificates } = plan;
  const ifShipped = (text: string): string => shipsCertificates ? text : "";
  return {
    // The kubelet does not verify certificates.
    probe: isTls ? ", scheme: HTTPS" : "",
    url: isTls
      ? `            - { name: CARILLON_URL, value: "https://localhost:${ports.http}" }\n`
      : `            - { name: ${plaintextVariable}, value: "on" }\n`,
    init: ifShipped(copyCertificate(plan)),
    mount: ifShipped(`            - { name: tls, mountPath: ${tlsDirectory} }\n`),
    volumes: ifShipped(
      `        # Pods copy their certificate when they start. "carillon rollout renew" also replaces the copy of a running one.
        - name: certificates
          secret: { secretName: ${label}-certificates }
        - name: tls
          emptyDir: { medium: Memory }
`,
    ),
  };
}

function manifest(plan: Plan): string {
  const { label } = plan;
  const anywhere = { name: label, region: null };
  const labels = labelsOf(label, anywhere);
  const sets = setsOf(plan);
  const etcd = etcdPortOf(plan);
  const services = [anywhere, ...sets.filter(({ region }) => region !== null)].map((set) =>
    `# For clients: routes to any ready node${set.region === null ? "" : ` in ${set.region}`}.
apiVersion: v1
kind: Service
metadata:
  name: ${set.name}
  labels: ${labels}
spec:
  selector: ${labelsOf(label, set)}
  ports:
    - { name: http, port: ${ports.http} }
${etcd === null ? "" : `    - { name: etcd, port: ${etcd} }\n`}---
`
  );
  return `${services.join("")}# For the nodes: gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: ${label}-nodes
  labels: ${labels}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: ${labels}
  ports:
    - { name: http, port: ${ports.http} }
    - { name: link, port: ${ports.link} }
    # Where a network policy blocks UDP, nodes use HTTP/2 on the port above.
    - { name: link-udp, port: ${ports.link}, protocol: UDP }
---
# A ready pod is evicted only while all are ready. An unready one always is: see the readiness probe.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ${label}
  labels: ${labels}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector: { matchLabels: ${labels} }
---
${sets.map((set) => statefulSet(plan, set)).join("---\n")}`;
}

const ownSecret = `${secretsDirectory}/$CARILLON_NODE_NAME`;
/**
 * The script of the container that gives a node its key or, in an added or restored region, its invitation. It also undoes
 * `fsGroup`, except at the volume's root, whose mode tells the kubelet that it need not apply that again.
 */
const identityScript =
  `if [ -e "${ownSecret}.invitation" ]; then (${storeInvitation}) < "${ownSecret}.invitation";
              else [ -s ${volume}/node.key ] ||
              install -m 600 "${ownSecret}.key" ${volume}/node.key; fi &&
              find ${volume} -mindepth 1 ! -user "$(id -u)" -prune -o ! -type l -perm -g+w -exec chmod go= {} +`;

/** A ResourceQuota needs them of every container. A pod counts with its largest, so equal ones cost nothing. */
function resources({ memoryMb }: Plan): string {
  if (memoryMb === undefined) return "            requests: { cpu: 500m, memory: 1Gi }";
  return `            # node.memoryMb in ${configFile}. With an equal request, the pod is among the last to be evicted.
            requests: { cpu: 500m, memory: ${memoryMb}Mi }
            limits: { cpu: "2", memory: ${memoryMb}Mi }`;
}

/** Only for a region with shards, because a change of the template restarts the pods. */
function failureDomains({ regions }: Plan, { region }: StatefulSet): string {
  if (regions.find(({ name }) => name === region)?.shards === undefined) return "";
  return `            # Replicas avoid sharing a machine or a zone. The zone is empty unless Kubernetes copies its label to pods.
            - name: CARILLON_NODE_HOST
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - name: CARILLON_NODE_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
`;
}

function statefulSet(plan: Plan, set: StatefulSet): string {
  const { label } = plan;
  const { probe, url, init, mount, volumes } = tlsParts(plan);
  const labels = labelsOf(label, set);
  const etcd = etcdPortOf(plan);
  return `apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ${set.name}
  labels: ${labels}
spec:
  serviceName: ${label}-nodes
  # Must match the number of nodes${set.region === null ? "" : " of the region"} in ${
    set.nodes[0]!.isInvited ? addedFile : configFile
  }.
  replicas: ${set.nodes.length}
  # Start all pods together, because none is ready without the others. Only up.sh restarts them: a rolling update would
  # not check whether the other nodes are ready, and could cost a group its quorum.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector: { matchLabels: ${labels} }
  template:
    metadata:
      labels: ${labels}
    spec:
      terminationGracePeriodSeconds: ${stopSeconds}
      automountServiceAccountToken: false
      # Otherwise Kubernetes sets environment variables that look like node settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: ${user}
        runAsGroup: ${user}
        fsGroup: ${user}
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
${placement(label, set)}
      initContainers:
        # Kubernetes makes secrets group-readable, and a node refuses such a key file, so the node gets a private
        # copy. An existing key is kept, because "carillon init --rotate" may have changed it. Files that fsGroup has
        # opened to the group become private again.
        - name: key
          image: carillon
          command:
            - sh
            - -c
            - '${identityScript}'
          env:
            - name: CARILLON_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          resources:
${resources(plan)}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: ${volume} }
            - { name: keys, mountPath: ${secretsDirectory} }
${init}      containers:
        - name: carillon
          image: carillon
          env:
            - name: CARILLON_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
${failureDomains(plan, set)}${url}          ports:
            - { name: http, containerPort: ${ports.http} }
            - { name: link, containerPort: ${ports.link} }
            - { name: link-udp, containerPort: ${ports.link}, protocol: UDP }
${etcd === null ? "" : `            - { name: etcd, containerPort: ${etcd} }\n`}\
          # A node loads its data before it responds. It exits if that fails, and a restart would only begin again.
          startupProbe:
            httpGet: { path: /livez, port: http${probe} }
            periodSeconds: 5
            failureThreshold: 1000000
          # Fails only if the node itself has failed, not if its peers are down: a restart would not bring them back.
          livenessProbe:
            httpGet: { path: /livez, port: http${probe} }
            timeoutSeconds: 5
            failureThreshold: 6
          # Like /readyz, but a node that some group cannot spare stays ready, so that it is not evicted. Keep the exact
          # path, and these times, on which "carillon nodes drain" relies.
          readinessProbe:
            httpGet: { path: "/readyz?exclude=${encodeURIComponent(podProbe)}", port: http${probe} }
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            # Wait until the pod has been removed from the service endpoints.
            preStop: { exec: { command: [sleep, "5"] } }
          # Memory holds the keys and a cache (node.cacheMb); values and records are stored on the volume. Each
          # connection uses a file descriptor, up to the container's limit.
          resources:
${resources(plan)}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: ${volume} }
            - { name: config, mountPath: ${configDirectory} }
            - { name: token, mountPath: ${secretsDirectory} }
${mount}            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          projected:
            sources:
              - configMap: { name: ${label}-config }
              # The files of secrets/node.
              - secret: { name: ${label}-files, optional: true }
        # A changed root token is reloaded within minutes, without a restart.
        - name: token
          secret: { secretName: ${label}-secrets, items: [{ key: token, path: token }] }
        - name: keys
          secret: { secretName: ${label}-secrets }
${volumes}        - name: tmp
          emptyDir: {}
  # One volume per node, kept when the StatefulSet is deleted. Exclude them from volume snapshots and Kubernetes
  # backups: a node on a restored volume has forgotten votes it has cast, which can undo acknowledged writes.
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
`;
}

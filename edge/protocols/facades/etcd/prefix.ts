/** The keys that the etcd port uses. Nodes without one load nothing else of this folder. */
export const etcdKeys = { from: "etcd/", to: "etcd0" } as const;

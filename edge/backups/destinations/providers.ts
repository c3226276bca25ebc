/** The host names of well-known S3 services. Any other server works too, but nothing follows from its name. */

/** Without a bucket. The group is the region of the signature. The signer knows those of AWS, B2 and R2 itself. */
const hosts: readonly RegExp[] = [
  /^s3(?:[.-][\w-]+){0,2}\.amazonaws\.com(?:\.cn)?$/,
  /^s3\.[\w-]+\.backblazeb2\.com$/,
  /^\w{8,}(?:\.eu|\.fedramp)?\.r2\.cloudflarestorage\.com$/,
  /^s3\.([\w-]+)\.scw\.cloud$/,
  /^s3\.(?:([\w-]+)\.)?wasabisys\.com$/,
  /^(?:s3|storage)\.([\w-]+)\.(?:io\.|perf\.)?cloud\.ovh\.(?:net|us)$/,
  /^(\w+)\.your-objectstorage\.com$/,
  /^sos-([\w-]+)\.exo\.io$/,
  /^\w+\.compat\.objectstorage\.([\w-]+)\.oraclecloud\.com$/,
  /^[\w-]+\.(?:digitaloceanspaces|linodeobjects|vultrobjects)\.com$/,
  /^(?:storage\.googleapis\.com|fly\.storage\.tigris\.dev|t3\.storage\.dev)$/,
];

/** The service that a host name belongs to, and the bucket that it begins with, if any. Null for an unknown one. */
export function providerOf(
  host: string,
): { readonly bucket: string; readonly region: string | undefined } | null {
  const labels = host.toLowerCase().split(".");
  for (let at = labels.length - 1; at >= 0; at--) {
    for (const pattern of hosts) {
      const found = pattern.exec(labels.slice(at).join("."));
      if (found !== null) return { bucket: labels.slice(0, at).join("."), region: found[1] };
    }
  }
  return null;
}

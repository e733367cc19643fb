import { glancePackages } from '../glance/describe-with-glance.ts';
import type { DebianPackage } from '../setup/describe-with.ts';

const CEPH = ['ceph-mon', 'ceph-osd'] as const;
const PACKAGES: Readonly<Record<string, readonly DebianPackage[]>> = {
  file: [],
  rbd: [...CEPH, 'python3-rbd'],
  s3: [...CEPH, 'radosgw', 'python3-boto3'],
  swift: [...CEPH, 'radosgw', 'python3-swiftclient'],
};

/**
 * Returns the Debian packages required to run Glance with this kind of store.
 * @throws Error if the kind is unknown
 */
export function packagesOf(kind: string): readonly DebianPackage[] {
  const packages = PACKAGES[kind];
  if (!packages) throw new Error(`Unknown store "${kind}". Choose one of: ${Object.keys(PACKAGES).join(', ')}.`);
  return [...glancePackages, ...packages];
}

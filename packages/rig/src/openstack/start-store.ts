import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Lifecycle } from '@quarry/runtime';
import { startCeph, type Ceph } from './start-ceph.ts';
import { startGlance, type Glance } from './start-glance.ts';

/** A real Glance that uses one of its storage backends. */
export interface Store {
  readonly glance: Glance;
  /** Undefined for the file store. */
  readonly ceph: Ceph | undefined;
}

/** Starts Glance with a `file`, `rbd`, `s3` or `swift` store. Closing `lifecycle` stops all services and deletes their files. */
export async function startStore(kind: string, lifecycle: Lifecycle): Promise<Store> {
  const dir = await mkdtemp(join(tmpdir(), 'quarry-store-'));
  lifecycle.onClose('the files', () => rm(dir, { recursive: true, force: true, maxRetries: 3 }));
  const ceph = kind === 'file' ? undefined : await startCeph(join(dir, 'ceph'), lifecycle);
  const policyFile = join(dir, 'policy.yaml');
  await writeFile(policyFile, 'publicize_image: "@"\n'); // without Keystone, no caller has a role
  const extraConfig = `[DEFAULT]
show_image_direct_url = true
show_multiple_locations = true
enabled_backends = main:${kind}
[oslo_policy]
policy_file = ${policyFile}
[os_glance_staging_store]
filesystem_store_datadir = ${dir}/staging
[os_glance_tasks_store]
filesystem_store_datadir = ${dir}/tasks
[glance_store]
default_backend = main
[main]
${(await prepareBackend(kind, dir, ceph)).join('\n')}
`;
  const glance = await startGlance({ dir: join(dir, 'glance'), extraConfig });
  lifecycle.onClose('Glance', () => glance.stop());
  return { glance, ceph };
}

/** Prepares the storage backend and returns its Glance configuration lines. */
async function prepareBackend(kind: string, dir: string, ceph: Ceph | undefined): Promise<string[]> {
  if (!ceph) return [`filesystem_store_datadir = ${dir}/glance/images`];
  if (kind === 'rbd') return ['rbd_store_user = admin', `rbd_store_ceph_conf = ${ceph.configFile}`];
  const url = await ceph.startRadosgw();
  if (kind === 's3')
    return [
      `s3_store_host = ${url}`,
      's3_store_access_key = test',
      's3_store_secret_key = test',
      's3_store_bucket = glance',
      's3_store_bucket_url_format = path',
      's3_store_create_bucket_on_put = true',
    ];
  const file = join(dir, 'swift.conf');
  await writeFile(file, `[ref1]\nauth_version = 1\nauth_address = ${url}/auth/1.0\nuser = glance:swift\nkey = test\n`);
  return [
    `swift_store_config_file = ${file}`,
    'swift_store_auth_version = 1',
    'swift_store_create_container_on_put = true',
  ];
}

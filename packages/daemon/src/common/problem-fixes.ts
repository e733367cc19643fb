/**
 * The causes that `quarry_host_problem` can have, each with the fix that its alert shows. The text is fixed, because
 * the metrics port is unauthenticated, whereas a host's own text is untrusted and can identify private images.
 */
import { FIXES } from '@quarry/nova';
import type { Finding } from '@quarry/summaries';

const DOCTOR = 'Run "quarry doctor" on the host.';
const ACCOUNT =
  'Give the seeder an account that can read all images: see "Create a read-only account" in docs/install.md.';
const UPGRADE = 'Finish the upgrade.';
const REPAIR_DISK = 'Check "dmesg", and repair the disk that holds node.dataDirectory.';

const PROBLEM_FIXES: Readonly<Record<string, string>> = {
  ...FIXES,
  other: DOCTOR,
  // Nova
  'nova-bypass':
    'Point [glance] endpoint_override in nova.conf to the gateway, remove api_servers and enable_rbd_download, and restart nova-compute.',
  'nova-endpoint':
    'Point [glance] endpoint_override in nova.conf to the gateway, add its address to no_proxy, and restart nova-compute.',
  'base-files': 'If _base/quarry is missing, run "systemctl restart quarry-node". Otherwise run "quarry doctor".',
  unshelve: 'Run "quarry doctor" on the host to see why Quarry cannot prepare disks.',
  'lazy-files':
    'Start quarry-fuse and a seeder, check "journalctl -u quarry-fuse", and hard-reboot affected instances.',
  lazy: 'Check "journalctl -u quarry-fuse", and hard-reboot the affected instances.',
  'lazy-pins': 'Run "quarry status" on the hosts whose lazy files are still incomplete.',
  upload: 'Check Glance, its load balancer and its store, then shelve the instance again.',
  download: 'Run "quarry explain" on the host to see the error.',
  passthrough: 'Check gateway.glance, and search the quarry-node log for crashes.',
  standby: 'Run "systemctl enable --now quarry-standby".',
  listen: 'Stop the other program that listens on gateway.listen.',
  // Glance
  glance: 'Check the Glance log, and gateway.glance, origin.url and origin.caFile on the host.',
  'glance-slow': 'Check the load on Glance.',
  'glance-token': 'Renew the credential in origin.credentialsFile, and restart the seeder.',
  account: ACCOUNT,
  'read-only': 'Install the Glance policy from "Create a read-only account" in docs/install.md, and restart Glance.',
  'hidden-images': ACCOUNT,
  origin: 'Check that origin.path is mounted and readable by the Quarry user.',
  watch: 'Run "quarry watch" on the seeder, fix the error that it shows, and run "quarry watch now".',
  deletions: 'Set watch.everyMs = "1m", and restart the seeder.',
  signatures: 'Check that a seeder is running, and run "quarry doctor" on it.',
  'raw-images': 'Install qemu-img on the seeder.',
  'no-hash': 'Upload the image to Glance again.',
  skipped: 'Run "quarry status --verbose" on the host to list the images that it cannot use.',
  budget: 'Set limits.originBytesPerSecond only on the seeders, to the same value with a unit, such as "100MB/s".',
  shelved: 'Run "quarry shelved" on a seeder to list the snapshots and their fixes.',
  // The host
  cache: REPAIR_DISK,
  'slow-cache': 'Check the speed and free space of the disk that holds node.dataDirectory.',
  disk: 'Free disk space, or lower cache.minFree.',
  'disk-space': 'Run "quarry gc --max SIZE", then lower cache.maxBytes or use a larger disk.',
  'file-system': 'Put node.dataDirectory on a writable local file system.',
  'damaged-chunks': REPAIR_DISK,
  'damaged-file': 'Run "quarry status" on the host to see which file was damaged, and check the disk.',
  'file-descriptors': 'Set LimitNOFILE=65536 in the systemd unit, and restart the daemon.',
  hashing: 'Install the package with its native BLAKE3 library.',
  clock: 'Start chrony or systemd-timesyncd.',
  bug: 'Check the log, restart the daemon, and report a bug.',
  key: 'Make the key files readable only by the Quarry user, and keep the cluster key off compute hosts.',
  identity: 'Run "chmod 600" on identity.key in node.dataDirectory.',
  exposure: 'Set gateway.listen to 127.0.0.1, and control.metricsListen to an address on the management network.',
  // The cluster
  offline: 'Start Quarry on the host or, if the host is gone, run "quarry hosts remove HOST" on a seeder.',
  approval: 'Verify that the host is yours, then run "quarry hosts approve HOST" on a seeder.',
  unreported: 'Run "quarry status" on the host.',
  versions: UPGRADE,
  incompatible: UPGRADE,
  members: 'Check network.bootstrap and the firewall.',
  bootstrap: 'Check the addresses in network.bootstrap, and that TCP port 4747 is open.',
  connections: 'Run "quarry join --force" on the host that connects without a certificate for this cluster.',
  tracker: 'Check the connections between the seeders and the other hosts.',
  ports: "Check the host's firewall and the daemon's log.",
  data: 'Open TCP ports 4747 and 4748 between all hosts, and use the same MTU on the hosts and switches.',
  zone: 'Set node.zone to the rack or availability zone, and run "quarry join" again.',
  sites: 'Run one cluster for each site that has its own Glance store.',
  clone: 'Run "quarry join --force" on the cloned host.',
  removed: 'Uninstall Quarry from the host, or run "quarry join --force" with a new token.',
  banned: 'Check the disk and memory of the banned host, then run "quarry ban --remove HOST".',
  'set-aside': DOCTOR,
  paused: 'Run "quarry resume" on the host, or "quarry resume --cluster" on a seeder.',
  draining: 'Run "quarry undrain" on the host.',
  leaving: 'No action needed. The seeder stops as soon as other hosts have its chunks.',
};

export function causeOf({ cause, check }: Finding): string {
  return cause ?? check.replaceAll(' ', '-');
}

/** Maps a cause that this version does not know to `other`. */
export function knownCause(cause: string): string {
  return Object.hasOwn(PROBLEM_FIXES, cause) ? cause : 'other';
}

export function fixOf(cause: string): string {
  return PROBLEM_FIXES[knownCause(cause)] ?? DOCTOR;
}

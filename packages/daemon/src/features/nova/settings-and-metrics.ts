import { choice, nonEmptyText, text, timeout } from '../../config/value-kind.ts';
import { counter, gauge, histogram } from '../../metrics/core-metrics.ts';

export const metrics = {
  quarry_unshelve_disks_total: counter(
    'Disks of unshelved instances, by result: prepared (by Quarry, and accepted by Nova) or downloaded (Nova downloaded the entire snapshot).',
    { result: ['prepared', 'downloaded'] },
  ),
  quarry_slow_unshelves_total: counter(
    'Unshelves that had no prepared disk, had a flat one, or read data from the Glance store, by cause. Run `quarry explain` for the fix. These causes are not faults: not-cached, snapshot, base-image, turned-off, nova-settings, nova-token.',
    // `reportSlowUnshelves` initializes the causes, because importing them here would slow down every command.
    { cause: [] },
  ),
  quarry_nova_rejects_files: gauge(
    '1 while this host prepares no disks or base files because Nova has rejected them, and 0 otherwise.',
  ),
  quarry_unshelve_seconds: histogram('Time taken to prepare the disk of an unshelved instance.'),
  quarry_base_files_total: counter(
    'Base files that Nova was missing, by result: whole or lazy (provided by Quarry), or downloaded (by Nova).',
    { result: ['whole', 'lazy', 'downloaded'] },
  ),
  quarry_base_file_seconds: histogram('Time that Nova waited for a base file from Quarry, by result.', 'result'),
};

export const settings = {
  url: {
    kind: text,
    default: '',
    flag: 'unshelve-nova',
    doc: 'URL of the Nova API, such as "http://controller:8774/v2.1". When it is set, Quarry writes base files and the disks of unshelved instances, so that Nova does not have to download images. Quarry uses the API to query an instance\'s state and flavor. Requires `quarry-writer.socket`. `quarry join --fast-unshelve` sets this and starts the services.',
  },
  baseFiles: {
    kind: choice('auto', 'whole', 'lazy'),
    default: 'auto',
    flag: 'unshelve-base-files',
    doc: 'How Quarry writes an image\'s raw base file to `_base`. With "whole", Nova waits until the file is complete. With "lazy", the instance starts immediately and its reads block until their data arrives, which requires `quarry-fuse.service`. "auto" means "whole" if `nova.url` is set; otherwise Nova downloads each image itself.',
  },
  readTimeoutMs: {
    kind: timeout,
    default: 24 * 3_600_000,
    flag: 'unshelve-read-timeout',
    doc: 'How long a read from a lazy base file waits for any source to deliver a block before the guest receives an I/O error. The default is long enough to outlast a controller repair.',
  },
  instancesPath: {
    kind: nonEmptyText,
    default: '/var/lib/nova/instances',
    flag: 'unshelve-instances',
    doc: "Nova's `instances_path`. Quarry checks it for disks left behind by failed unshelves, reads base images from `_base`, and writes base files to `_base/quarry`.",
  },
  writer: {
    kind: nonEmptyText,
    default: '/run/quarry-writer.sock',
    flag: 'unshelve-writer',
    doc: 'Socket of the disk writer (`quarry writer`), which writes disks and base files as the Nova user.',
  },
};

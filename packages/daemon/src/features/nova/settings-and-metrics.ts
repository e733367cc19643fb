import { choice, duration, text } from '../../config/value-kind.ts';
import { counter, histogram } from '../../metrics/core-metrics.ts';

export const metrics = {
  quarry_unshelve_disks_total: counter(
    'Disks of unshelved instances, by result: prepared by Quarry, or downloaded by Nova as a whole snapshot.',
    'result',
  ),
  quarry_slow_unshelves_total: counter(
    'Unshelves that got no prepared disk or a flat one, or whose bytes came from the store, by cause. `quarry explain` has the remedy.',
    'cause',
  ),
  quarry_unshelve_seconds: histogram('Time to prepare the disk of an unshelved instance.'),
  quarry_base_files_total: counter(
    'Base files that Nova lacked, by result: whole or lazy from Quarry, or downloaded by Nova.',
    'result',
  ),
  quarry_base_file_seconds: histogram('Time that Nova waited for a base file from Quarry, by result.', 'result'),
};

export const settings = {
  url: {
    kind: text,
    default: '',
    flag: 'unshelve-nova',
    doc: 'URL of the Nova API, such as "http://controller:8774/v2.1". With it, Quarry writes base files and the disks of unshelved instances, so that Nova need not download images. It asks Nova for the state and the flavor of an instance. Needs `quarry-writer.socket`. `quarry join --fast-unshelve` sets it, and starts the services.',
  },
  baseFiles: {
    kind: choice('auto', 'whole', 'lazy'),
    default: 'auto',
    flag: 'unshelve-base-files',
    doc: 'How Quarry writes the raw file of an image into `_base`. "whole": Nova waits for the file. "lazy": the instance starts at once, and its reads wait for their blocks; needs `quarry-fuse.service`. "auto": whole if `nova.url` is set, else Nova downloads each image.',
  },
  readTimeoutMs: {
    kind: duration,
    default: 24 * 3_600_000,
    flag: 'unshelve-read-timeout',
    doc: 'A guest gets an I/O error if no source sends a block of a lazy base file within this time. The default outlasts a repair of the controller.',
  },
  instancesPath: {
    kind: text,
    default: '/var/lib/nova/instances',
    flag: 'unshelve-instances',
    doc: '`instances_path` of Nova. Quarry looks there for disks that failed unshelves have left, reads the base images in `_base`, and writes base files to `_base/quarry`.',
  },
  writer: {
    kind: text,
    default: '/run/quarry-writer.sock',
    flag: 'unshelve-writer',
    doc: 'Socket of `quarry writer`, which writes disks and base files as the user of Nova.',
  },
};

/** Prepares the disks of unshelved instances, so that Nova need not download their snapshots. Documentation: docs/unshelve.md. */
import { join } from 'node:path';
import { trustHostAuthorities } from '@quarry/runtime';
import { text } from '../../config/value-kind.ts';
import type { Feature } from '../../node/node.ts';
import { metrics } from './api.ts';
import { addCommands } from './cli.ts';

const settings = {
  nova: {
    kind: text,
    default: '',
    flag: 'unshelve-nova',
    doc: 'URL of the Nova API, such as "http://controller:8774/v2.1". With it, Quarry prepares the disks of unshelved instances instead of giving Nova their whole snapshots. It asks Nova from which image an instance is started. Set it when all hosts have this version of Quarry. Needs `quarry-placer.socket`. Empty: Nova downloads snapshots.',
  },
  instancesPath: {
    kind: text,
    default: '/var/lib/nova/instances',
    flag: 'unshelve-instances',
    doc: '`instances_path` of Nova. Quarry reads the original images in its directory `_base`.',
  },
  placer: {
    kind: text,
    default: '/run/quarry/placer.sock',
    flag: 'unshelve-placer',
    doc: 'Socket of `quarry placer`, which writes the disks as the user of Nova.',
  },
};

export const unshelve: Feature<typeof settings, typeof metrics> = {
  name: 'unshelve',
  settings,
  metrics,
  addCommands,
  async open(node) {
    const { nova: novaUrl, instancesPath, placer: socketPath } = node.settings;
    if (novaUrl === '') return;
    const [{ createBaseDigests }, { checkPlacer }, { createNovaApi }, { createPlacerClient }, { createPreparer }] =
      await Promise.all([
        import('./base-digests.ts'),
        import('./check-placer.ts'),
        import('./nova-api.ts'),
        import('./placer-client.ts'),
        import('./preparer.ts'),
      ]);
    if (novaUrl.startsWith('https:')) trustHostAuthorities();
    const nova = createNovaApi({ url: novaUrl });
    const placer = createPlacerClient({ socketPath });
    node.addCheck('unshelve', (waiting) => checkPlacer({ placer, nova, instancesPath }, waiting));
    const baseDigests = createBaseDigests(node, { directory: join(node.config.node.dataDirectory, 'base-digests') });
    node.onStart(() => baseDigests.watch(join(instancesPath, '_base')));
    node.onClose(() => baseDigests.close());
    node.prepareDisks(
      createPreparer({
        ...node,
        baseDigests,
        placer,
        nova,
        isOwn: (publisher) => node.peerOfKey(publisher) === node.self.peer,
        isBanned: (publisher) => node.operator.banned.all.some(({ peer }) => peer === node.peerOfKey(publisher)),
      }),
    );
  },
};

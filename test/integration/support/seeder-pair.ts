// Two seeders that bootstrap from each other, and keep their identities and addresses across restarts.
import { mkdir, readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isGlanceId } from '@quarry/content';
import { loadIdentity } from '@quarry/network';
import { findFreePort, until, type Cluster, type Member } from '@quarry/rig';
import { systemRandom } from '@quarry/runtime';
import { listImages } from '../../../packages/daemon/src/control/control-api.ts';

export interface SeederControl {
  /** Starts the seeder. Resolves once it has signed the images, and a raw image for each Glance image. */
  start(what: readonly string[]): Promise<Member>;
  /** Deletes all of the stopped seeder's data except its identity. */
  loseCache(): Promise<void>;
}

const IDENTITY_FILE = 'identity.key';

/** Prepares two seeders without starting them. `joining` in the result contains the flags that let a node find both. */
export async function createSeederPair(cluster: Cluster, flags: readonly string[] = []) {
  const describe = async (name: string) => {
    const directory = join(cluster.root, name);
    await mkdir(directory, { mode: 0o700 });
    const { peerId } = await loadIdentity(join(directory, IDENTITY_FILE), systemRandom);
    const listen = `/ip4/127.0.0.1/tcp/${await findFreePort()}`;
    return { name, directory, listen, joining: ['--bootstrap', `${listen}/p2p/${peerId}`] };
  };
  const first = await describe('first');
  const second = await describe('second');
  const controlOf = ({ name, directory, listen }: typeof first, other: typeof first): SeederControl => ({
    async start(what) {
      const network = ['--listen', listen, '--bulk-listen', '/ip4/127.0.0.1/tcp/0', ...other.joining];
      const seeder = await cluster.startSeeder(what, [...network, '--drain', '0s', ...flags], { name });
      await until(async () => {
        const images = await seeder.client.call(listImages, {});
        const ready = images.filter(({ image, rawImageBytes = 0 }) => rawImageBytes > 0 || !isGlanceId(image));
        return ready.length >= what.length;
      });
      return seeder;
    },
    async loseCache() {
      for (const entry of await readdir(directory))
        if (entry !== IDENTITY_FILE) await rm(join(directory, entry), { recursive: true });
    },
  });
  return {
    first: controlOf(first, second),
    second: controlOf(second, first),
    joining: [...first.joining, ...second.joining],
  };
}

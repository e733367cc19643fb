// Forged tombstones and settings that hosts must ignore, no matter which host relays them.
import { imageLocator, signTombstone } from '@quarry/content';
import type { PeerId, Signer } from '@quarry/content';
import { listBans, listImages } from '@quarry/daemon';
import { systemClock } from '@quarry/runtime';
import { encodeSetting } from '@quarry/tracker';
import type { RelayedTombstone, SettingChange } from '@quarry/tracker';
import { signSetting } from '../../../packages/tracker/src/settings/cluster-setting.ts';
import { statusOf, type Daemon } from './daemon-steps.ts';
import type { GlanceImage } from './small-glance.ts';

interface Signers {
  readonly hostile: Signer;
  /** The cluster key. Tests use it to sign genuine messages that the attacker could have captured from a seeder. */
  readonly seeder: Signer;
}

const impostor = ({ hostile, seeder }: Signers): Signer => ({ ...hostile, publicKey: seeder.publicKey });

/**
 * Returns forged tombstones for `images`, followed by a genuine one for `deleted`. Once the genuine one takes effect,
 * the host has processed all the others.
 */
export async function forgedTombstones(
  images: readonly GlanceImage[],
  signers: Signers & { readonly deleted: GlanceImage },
): Promise<RelayedTombstone[]> {
  const { hostile, seeder, deleted } = signers;
  const nowMs = Math.floor(systemClock.wallMs());
  const genuine = await signTombstone(deleted.key, nowMs, seeder);
  const all = images.map(async ({ key }) => {
    const forged = await Promise.all([hostile, impostor(signers)].map((one) => signTombstone(key, nowMs, one)));
    return [...forged, genuine].map(({ signed }) => ({ locator: imageLocator(key), signed }));
  });
  return [...(await Promise.all(all)).flat(), { locator: imageLocator(deleted.key), signed: genuine.signed }];
}

/**
 * Returns settings issued by the malicious host, followed by settings that falsely claim the seeder as their issuer.
 */
export async function forgedSettings(signers: Signers & { readonly victim: string }): Promise<Uint8Array[]> {
  const changes: SettingChange[] = [
    { kind: 'budget', budget: { bytesPerSecond: 1e12, reads: 1000 } },
    { kind: 'ban', peer: signers.victim as PeerId, reason: 'forged' },
    { kind: 'seederBudget', budget: { bytesPerSecond: 1e12, reads: 1000 } },
  ];
  const nowMs = Math.floor(systemClock.wallMs());
  const issuers = [signers.hostile, signers.seeder].map(({ publicKey }) => ({ publicKey, authority: signers.hostile }));
  const signed = issuers.flatMap((issuer) => changes.map((change) => signSetting(change, nowMs, issuer)));
  return (await Promise.all(signed)).map(encodeSetting);
}

export async function settingsOn(daemon: Daemon) {
  const { limits, control } = await statusOf(daemon);
  return { limits, control, bans: await daemon.client.call(listBans) };
}

export async function imageIdsOf({ client }: Daemon): Promise<string[]> {
  return (await client.call(listImages, {})).map(({ image }) => image);
}

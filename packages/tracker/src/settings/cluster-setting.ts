/** The signed encoding of a cluster setting. Hosts persist these bytes, so the encoding must never change. */
import { ByteReader, ByteWriter, isSignedBy } from '@quarry/content';
import type { PeerId, Signer } from '@quarry/content';
import type { HostEntry } from '../members/member.ts';
import type { OriginLimit } from '../quota/quota-messages.ts';

/**
 * A change to the host list. Each kind has its own subject (see `subjectOf`), so a seeder with an incomplete list
 * cannot undo an approval by listing a host again, and an approval cannot undo a removal.
 */
export type HostChange =
  | ({ readonly kind: 'host' } & HostEntry)
  /** Valid only while the host has this name. */
  | { readonly kind: 'approval'; readonly peer: PeerId; readonly name: string; readonly group: string }
  /** Revokes the certificate permanently. */
  | { readonly kind: 'removal'; readonly peer: PeerId; readonly name: string; readonly reason: string };

/** A cluster-wide change issued by a seeder. */
export type SettingChange =
  | HostChange
  /** Overrides the configured origin read limit on all members. */
  | { readonly kind: 'budget'; readonly budget: OriginLimit }
  | { readonly kind: 'configuredBudget' }
  | { readonly kind: 'ban'; readonly peer: PeerId; readonly reason: string }
  | { readonly kind: 'unban'; readonly peer: PeerId }
  /** Stops or restarts the origin reads of all members. */
  | { readonly kind: 'pause' }
  | { readonly kind: 'resume' }
  /** Deletes the images that existed at `issuedAtMs`. `target` is a digest, so it does not reveal which images. */
  | { readonly kind: 'purge'; readonly target: string }
  /** The limit of the seeder acting as the tracker. It applies to all hosts, even while no seeder is running. */
  | { readonly kind: 'seederBudget'; readonly budget: OriginLimit };

/** The seeder that issues a setting: its identity, and the cluster key that it signs with. */
export interface Issuer {
  readonly publicKey: Uint8Array;
  readonly authority: Signer;
}

export interface ClusterSetting {
  readonly change: SettingChange;
  /**
   * Unix time in milliseconds on the issuer's clock. Always later than every setting with the same subject that the
   * issuer knows about.
   */
  readonly issuedAtMs: number;
  /** The issuer's raw Ed25519 public key, 32 bytes. */
  readonly issuer: Uint8Array;
  /** Created with the cluster key. */
  readonly signature: Uint8Array;
}

/** Maximum number of certificates that seeders issue for join tokens over the lifetime of a cluster key. */
export const MAX_CERTIFICATES = 8000;
/** Maximum number of different purge targets over the lifetime of a cluster key. */
export const MAX_PURGES = 4096;
/**
 * Maximum number of stored settings, one per subject. Each host uses at most four, so joins cannot exhaust the space
 * needed for a ban or a removal.
 */
export const MAX_SETTINGS: number = 32_768 + MAX_PURGES;
const CONTEXT = Buffer.from('quarry order\n');
const VERSION = 2;
const KINDS = [
  'budget',
  'configuredBudget',
  'ban',
  'unban',
  'seederBudget',
  'host',
  'approval',
  'removal',
  'pause',
  'resume',
  'purge',
] as const;
const MAX_NAME_BYTES = 64;
const MAX_REASON_BYTES = 255;

export function isHostChange(change: SettingChange): change is HostChange {
  return change.kind === 'host' || change.kind === 'approval' || change.kind === 'removal';
}

/** The key under which a setting is stored. Only the latest setting for each subject applies. */
export function subjectOf({ change }: Pick<ClusterSetting, 'change'>): string {
  if (isHostChange(change)) return `${change.kind} ${change.peer}`;
  if ('peer' in change) return `peer ${change.peer}`;
  if (change.kind === 'purge') return `purge ${change.target}`;
  if (change.kind === 'pause' || change.kind === 'resume') return 'pause';
  return change.kind === 'seederBudget' ? 'seederBudget' : 'budget';
}

/**
 * Whether the setting should be stored: it supersedes the table's entry for its subject, or its subject is new and the
 * table is not full. The signature breaks timestamp ties.
 */
export function isNewIn(table: ReadonlyMap<string, ClusterSetting>, setting: ClusterSetting): boolean {
  const known = table.get(subjectOf(setting));
  if (!known) return table.size < MAX_SETTINGS;
  return (setting.issuedAtMs - known.issuedAtMs || Buffer.compare(setting.signature, known.signature)) > 0;
}

/** Signs a change. Rejects if other hosts would be unable to decode it. */
export async function signSetting(change: SettingChange, issuedAtMs: number, issuer: Issuer): Promise<ClusterSetting> {
  const statement = encodeStatement({ change, issuedAtMs, issuer: issuer.publicKey });
  return decodeSetting(Buffer.concat([statement, await issuer.authority.sign(Buffer.concat([CONTEXT, statement]))]));
}

/** Whether the setting was signed with the cluster key. `cluster` is the public key. */
export function isSignedByCluster(setting: ClusterSetting, cluster: Uint8Array): boolean {
  return isSignedBy(cluster, Buffer.concat([CONTEXT, encodeStatement(setting)]), setting.signature);
}

export function encodeSetting(setting: ClusterSetting): Uint8Array {
  return Buffer.concat([encodeStatement(setting), setting.signature]);
}

function encodeStatement({ change, issuedAtMs, issuer }: Omit<ClusterSetting, 'signature'>): Uint8Array {
  const writer = new ByteWriter(192);
  writer.u8(VERSION);
  writer.u8(KINDS.indexOf(change.kind));
  writer.varint(issuedAtMs);
  writer.raw(issuer);
  if ('budget' in change)
    for (const limit of [change.budget.bytesPerSecond, change.budget.reads])
      writer.varint(limit >= Number.MAX_SAFE_INTEGER ? 0 : Math.max(1, Math.floor(limit)));
  if (change.kind === 'purge') writer.text(change.target);
  if ('peer' in change) writer.text(change.peer);
  if (isHostChange(change)) writer.text(change.name);
  if (change.kind === 'ban' || change.kind === 'removal') writer.text(change.reason);
  if (change.kind === 'approval') writer.text(change.group);
  if (change.kind === 'host') {
    writer.u8(Number(change.role === 'seeder'));
    writer.u8(Number(change.hasClusterKey));
    for (const text of [change.zone, change.address, change.version]) writer.text(text);
  }
  return writer.finish();
}

/** Throws if the bytes are not a valid setting of this version. Does not verify the signature. */
export function decodeSetting(bytes: Uint8Array): ClusterSetting {
  const reader = new ByteReader(bytes, 'cluster setting');
  const kind = reader.u8() === VERSION ? KINDS[reader.u8()] : undefined;
  if (kind === undefined) throw reader.malformed('has an unknown version or kind');
  const head = { issuedAtMs: reader.varint(), issuer: reader.copy(32) };
  const setting = { change: readChange(reader, kind), ...head, signature: reader.copy(64) };
  reader.end();
  return setting;
}

function readChange(reader: ByteReader, kind: SettingChange['kind']): SettingChange {
  const limit = (): number => reader.varint() || Infinity;
  const line = (minBytes: number, maxBytes: number): string => {
    const text = reader.text();
    const isPrintable = Buffer.from(text).every((byte) => byte >= 0x20 && byte !== 0x7f);
    if (isPrintable && text.length >= minBytes && Buffer.byteLength(text) <= maxBytes) return text;
    throw reader.malformed(`contains text that is not one line of ${minBytes} to ${maxBytes} bytes`);
  };
  if (kind === 'budget' || kind === 'seederBudget')
    return { kind, budget: { bytesPerSecond: limit(), reads: limit() } };
  if (kind === 'configuredBudget' || kind === 'pause' || kind === 'resume') return { kind };
  if (kind === 'purge') return { kind, target: line(1, MAX_NAME_BYTES) };
  const peer = line(1, 128) as PeerId;
  if (kind === 'unban') return { kind, peer };
  if (kind === 'ban') return { kind, peer, reason: line(0, MAX_REASON_BYTES) };
  const word = (): string => line(0, MAX_NAME_BYTES);
  const name = word();
  if (kind === 'removal') return { kind, peer, name, reason: line(0, MAX_REASON_BYTES) };
  if (kind === 'approval') return { kind, peer, name, group: line(1, MAX_NAME_BYTES) };
  const role = reader.u8() === 1 ? 'seeder' : 'node';
  return { kind, peer, name, role, hasClusterKey: reader.u8() === 1, zone: word(), address: word(), version: word() };
}

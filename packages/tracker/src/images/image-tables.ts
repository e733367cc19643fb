import { TOMBSTONE_MS } from '@quarry/content';
import type { PeerId } from '@quarry/content';
import { moveToFront } from '@quarry/runtime';
import type { Session } from '../service.ts';
import { MAX_LOOKUP_RESULTS } from './image-messages.ts';
import type { RelayedTombstone } from './image-messages.ts';

/**
 * Limits on stored tombstones. When a sender exceeds `perImage` or `perNode`, its own oldest tombstone is dropped.
 * Seeders are subject only to `perImage`.
 */
const TOMBSTONES = { perImage: 4, perNode: 2048, total: 2 ** 18 } as const;

interface TombstoneTable {
  /** Returns whether the tombstone is new. */
  add(sender: Session, tombstone: RelayedTombstone, nowMs: number): boolean;
  /** Returns the image's tombstones: those from seeders first, then the oldest first. */
  find(locator: string): readonly Uint8Array[];
  expire(nowMs: number): void;
}

/** The tracker cannot verify tombstones, so it stores and limits them separately for each sender. */
export function createTombstoneTable(): TombstoneTable {
  type Entry = { locator: string; sender: string; isTrusted: boolean; hex: string; untilMs: number };
  const entries = new Set<Entry>();
  const byLocator = new Map<string, Set<Entry>>();
  const bySender = new Map<string, Set<Entry>>();
  const drop = (entry: Entry | undefined): void => {
    if (!entry || !entries.delete(entry)) return;
    if (byLocator.get(entry.locator)?.delete(entry) && !byLocator.get(entry.locator)?.size)
      byLocator.delete(entry.locator);
    if (bySender.get(entry.sender)?.delete(entry) && !bySender.get(entry.sender)?.size) bySender.delete(entry.sender);
  };
  return {
    add({ peer: sender, role }, { locator, signed }, nowMs) {
      const isTrusted = role === 'seeder';
      const hex = Buffer.from(signed).toString('hex');
      const known = [...(byLocator.get(locator) ?? [])];
      const own = known.filter((entry) => entry.sender === sender);
      if (own.some((entry) => entry.hex === hex)) return false;
      if (own.length >= TOMBSTONES.perImage) drop(own[0]);
      const sent = bySender.get(sender) ?? new Set();
      if (!isTrusted && sent.size >= TOMBSTONES.perNode) drop(sent.values().next().value);
      if (!isTrusted && entries.size >= TOMBSTONES.total) return true;
      const entry = { locator, sender, isTrusted, hex, untilMs: nowMs + TOMBSTONE_MS };
      entries.add(entry);
      bySender.set(sender, sent.add(entry));
      byLocator.set(locator, (byLocator.get(locator) ?? new Set<Entry>()).add(entry));
      return !known.some((other) => other.hex === hex && (other.isTrusted || !isTrusted));
    },
    find(locator) {
      const sorted = moveToFront([...(byLocator.get(locator) ?? [])], ({ isTrusted }) => isTrusted);
      return [...new Set(sorted.map(({ hex }) => hex))]
        .slice(0, MAX_LOOKUP_RESULTS)
        .map((hex) => Buffer.from(hex, 'hex'));
    },
    expire(nowMs) {
      for (const entry of entries) {
        if (entry.untilMs > nowMs) return;
        drop(entry);
      }
    },
  };
}

/**
 * Hosts that look up the same topic within `ms` form a tree, so that they fetch the manifest and descriptors from each
 * other. The first `roots` requesters have no parent, and each later one is assigned an earlier requester as its
 * parent.
 */
const TREES = { roots: 24, children: 8, ms: 10_000, max: 65_536 } as const;

interface RequesterTrees {
  /** Adds the requester to the topic's tree and returns its parent. */
  join(topic: string, requester: Session, nowMs: number): PeerId | undefined;
  requesters(topic: string): Iterable<PeerId>;
  expire(nowMs: number): void;
}

export function createRequesterTrees(sessions: ReadonlyMap<PeerId, Session>): RequesterTrees {
  /** `open` maps each requester that can accept more children to its current number of children. */
  type Tree = {
    untilMs: number;
    parents: Map<PeerId, PeerId | undefined>;
    open: Map<PeerId, number>;
  };
  const trees = new Map<string, Tree>();
  const lastParents = new WeakMap<Session, PeerId>();
  return {
    join(topic, requester, nowMs) {
      const tree: Tree = trees.get(topic) ?? {
        untilMs: nowMs + TREES.ms,
        parents: new Map(),
        open: new Map(),
      };
      const { parents, open } = tree;
      if (trees.size < TREES.max) trees.set(topic, tree);
      if (parents.has(requester.peer)) return parents.get(requester.peer);
      // Prefer the requester's previous parent, to which it is already connected.
      const last = lastParents.get(requester);
      const choose = () =>
        last && open.has(last) && sessions.has(last) ? last : open.keys().find((p) => sessions.has(p));
      const parent = parents.size < TREES.roots ? undefined : choose();
      if (parent) {
        lastParents.set(requester, parent);
        open.set(parent, (open.get(parent) ?? 0) + 1);
        if (open.get(parent) === TREES.children) open.delete(parent);
      }
      parents.set(requester.peer, parent);
      if (requester.role === 'node' && requester.addresses.length > 0) open.set(requester.peer, 0);
      return parent;
    },
    requesters: (topic) => trees.get(topic)?.parents.keys() ?? [],
    expire(nowMs) {
      for (const [topic, { untilMs }] of trees) {
        if (untilMs > nowMs) return;
        trees.delete(topic);
      }
    },
  };
}

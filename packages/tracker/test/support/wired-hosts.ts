/**
 * Hosts whose tracker is chosen by the test, which allows arbitrary partitions. Messages go through the real encoding.
 */
import type { PeerId } from '@quarry/content';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import type { Random, VirtualClock } from '@quarry/runtime';
import { createCredit } from '../../src/credit.ts';
import type { ChannelListener, Session, Tracker, TrackerClient, TrackerService } from '../../src/service.ts';

export interface WiredHost {
  readonly session: Session;
  readonly tracker: Tracker;
  readonly client: TrackerClient;
  /** Leaves the current tracker and joins the tracker on the given host. */
  use(host: WiredHost | undefined): void;
}

export interface WiredHosts {
  readonly clock: VirtualClock;
  readonly random: Random;
  /** All messages so far, in both directions. */
  readonly messages: Uint8Array[];
  add(options?: { readonly role?: Session['role'] }): WiredHost;
}

interface Inside {
  readonly sessions: Map<PeerId, Session>;
  readonly services: Map<number, TrackerService<unknown>>;
  readonly listeners: Map<number, ChannelListener<unknown>>;
  /** Replaced with a new object for each connection. */
  link: { readonly to: WiredHost } | undefined;
  settledAtMs: number;
  isTickDue: boolean;
}

const SETTLE_MS = 2000;

export function createWiredHosts(latencyMs = 2): WiredHosts {
  const clock = createVirtualClock();
  const random = createSeededRandom(1);
  const messages: Uint8Array[] = [];
  const all = new Map<PeerId, Session>();
  const insides = new Map<PeerId, Inside>();
  const insideOf = (host: WiredHost): Inside => insides.get(host.session.peer) as Inside;
  const tick = (inside: Inside): void => {
    inside.isTickDue = false;
    if (inside.sessions.size > 0) for (const service of inside.services.values()) service.tick?.(clock.now());
  };
  const carry = (of: Inside, bytes: Uint8Array, arrive: (bytes: Uint8Array) => void): void => {
    const { link } = of;
    messages.push(bytes);
    clock.after(latencyMs, () => of.link === link && arrive(bytes));
  };
  const tickAll = (): void => {
    insides.forEach(tick);
    clock.after(250, tickAll);
  };
  tickAll();

  const add: WiredHosts['add'] = ({ role = 'node' } = {}) => {
    const peer = `Host${Array.from(String(all.size))
      .map((digit) => 'abcdefghij'[Number(digit)])
      .join('')}` as PeerId;
    const session = { peer, role } as Session;
    const maps = { sessions: new Map(), services: new Map(), listeners: new Map() };
    const inside: Inside = { ...maps, link: undefined, settledAtMs: 0, isTickDue: false };
    all.set(peer, session);
    insides.set(peer, inside);
    const tracker: Tracker = {
      serve(channel, create) {
        const service = create({
          self: peer,
          clock,
          random,
          logger: silentLogger,
          sessions: inside.sessions,
          credit: createCredit(clock),
          send(to, notice) {
            const other = insides.get(to) as Inside;
            if (!inside.sessions.has(to)) return;
            carry(other, channel.notice.encode(notice), (bytes) =>
              other.listeners.get(channel.number)?.onNotice(channel.notice.decode(bytes)),
            );
          },
          broadcast(notice) {
            for (const to of inside.sessions.keys()) this.send(to, notice);
          },
          share: () => inside.sessions.size / all.size,
          isSettling: () => all.size > 1 && clock.now() < inside.settledAtMs,
        });
        inside.services.set(channel.number, service as TrackerService<unknown>);
        return service;
      },
    };
    const others = () => new Map([...all].filter(([other]) => other !== peer));
    const client: TrackerClient = {
      self: peer,
      open(channel, listener) {
        inside.listeners.set(channel.number, listener as ChannelListener<unknown>);
        return (update) => {
          const server = inside.link && insideOf(inside.link.to);
          if (!server) return;
          carry(inside, channel.update.encode(update), (bytes) => {
            server.services.get(channel.number)?.update(session, channel.update.decode(bytes));
            if (!server.isTickDue) clock.after(3, () => tick(server));
            server.isTickDue = true;
          });
        };
      },
      current() {
        const to = inside.link?.to.session;
        return to && { peer: to.peer, isTrusted: to.role === 'seeder' || to.peer === peer };
      },
      members: others,
      roster: others,
      isSeeder: (other) => all.get(other)?.role === 'seeder',
    };
    const use: WiredHost['use'] = (to) => {
      const before = inside.link && insideOf(inside.link.to);
      inside.link = undefined;
      before?.sessions.delete(peer);
      for (const service of before?.services.values() ?? []) service.leave?.(session);
      if (before) for (const listener of inside.listeners.values()) listener.onDisconnect?.();
      if (!to) return;
      const server = insideOf(to);
      inside.link = { to };
      if (server.sessions.size === 0) server.settledAtMs = clock.now() + SETTLE_MS;
      server.sessions.set(peer, session);
      for (const service of server.services.values()) service.join?.(session);
      const current = { peer: to.session.peer, isTrusted: client.current()?.isTrusted === true };
      for (const listener of inside.listeners.values()) listener.onConnect?.(current);
    };
    return { session, tracker, client, use };
  };
  return { clock, random, messages, add };
}

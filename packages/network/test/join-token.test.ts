import * as fc from 'fast-check';
import { systemRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { ticketBytes } from '../src/join-tickets.ts';
import { encodeJoinToken, parseJoinToken } from '../src/join-token.ts';
import { createIdentity } from '../src/identity.ts';

const { peerId: seeder } = await createIdentity(systemRandom);
const ticket = Uint8Array.from(systemRandom.bytes(ticketBytes));
const addressOf = (host: string): string => `${host}/tcp/4747/p2p/${seeder}`;

test("round-trips the ticket, the seeder's peer ID and its addresses through a join token", () => {
  const addresses = ['/ip4/192.0.2.5', '/ip6/2001:db8::5', '/dns4/seeder.example.net'].map(addressOf);
  const token = encodeJoinToken({ ticket, seeder, addresses });
  expect(token).toMatch(/^qjoin1_[\w-]+$/);
  expect(parseJoinToken(` ${token}\n`)).toEqual({ ticket, seeder, addresses });
});

test('keeps loopback addresses in a join token if the seeder has no others', () => {
  const addresses = [addressOf('/ip4/127.0.0.1')];
  expect(parseJoinToken(encodeJoinToken({ ticket, seeder, addresses })).addresses).toEqual(addresses);
});

test('rejects a join token with a wrong or missing character, without quoting it in the error', async () => {
  const token = encodeJoinToken({ ticket, seeder, addresses: [addressOf('/ip4/192.0.2.5')] });
  const position = fc.integer({ min: 'qjoin1_'.length, max: token.length - 2 });
  await fc.assert(
    fc.property(position, fc.boolean(), (at, isMissing) => {
      const other = token[at] === 'A' ? 'B' : 'A';
      const wrong = token.slice(0, at) + (isMissing ? '' : other) + token.slice(at + 1);
      let message = '';
      try {
        parseJoinToken(wrong);
      } catch (error) {
        message = String(error);
      }
      expect(message).toContain('incomplete or mistyped');
      expect(message).not.toContain(wrong);
    }),
  );
  expect(() => parseJoinToken('12D3KooW')).toThrow('does not start with qjoin1_');
});

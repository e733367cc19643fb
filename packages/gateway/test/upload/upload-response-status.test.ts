import { describe, expect, test } from 'vitest';
import { uploadResponseStatus } from '../../src/upload/upload-response-status.ts';

const SENDING = { hasBegun: true, canRenewToken: false };
const SENDING_WITH_SERVICE_TOKEN = { hasBegun: true, canRenewToken: true };
const WAITING = { hasBegun: false, canRenewToken: true };

describe('uploadResponseStatus', () => {
  test.for([
    // Columns: Glance's status, then the expected status for a client that has started sending, for the same client
    // with a service token, and for a client that is still waiting for 100 Continue.
    [204, 204, 204, 204],
    [301, 502, 502, 301],
    [307, 502, 502, 307],
    [400, 400, 400, 400],
    [401, 401, 502, 401],
    [403, 403, 403, 403],
    [404, 404, 404, 404],
    [409, 409, 409, 409],
    [410, 410, 410, 410],
    [413, 413, 413, 413],
    [415, 415, 415, 415],
    [429, 429, 429, 429],
    [500, 500, 500, 500],
    [502, 502, 502, 502],
    [503, 502, 502, 503],
    [504, 504, 504, 504],
  ] as const)(
    "maps Glance's %i to %i once the body has started, %i with a service token, and %i before 100 Continue",
    (row) => {
      const [status, sending, withServiceToken, waiting] = row;
      expect(uploadResponseStatus(status, SENDING)).toBe(sending);
      expect(uploadResponseStatus(status, SENDING_WITH_SERVICE_TOKEN)).toBe(withServiceToken);
      expect(uploadResponseStatus(status, WAITING)).toBe(waiting);
    },
  );
});

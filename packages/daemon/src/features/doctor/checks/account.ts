/** Checks that a seeder's Glance account can read the images of all projects, and which writes it is refused. */
import type { Finding } from '@quarry/summaries';
import type { requestOverHttp } from '@quarry/runtime';
import * as v from 'valibot';
import { findingsOf } from '../host.ts';

type GlanceRequest = Pick<Parameters<typeof requestOverHttp>[1], 'method' | 'body'> & {
  readonly headers?: Record<string, string>;
};

type Method = NonNullable<GlanceRequest['method']>;

/** Requests a Glance API path. `body` is the parsed JSON if the status is 200. */
export type RequestGlance = (
  path: string,
  request: GlanceRequest,
) => Promise<{ readonly status: number; readonly body: unknown }>;

export interface AccountProbe {
  /** `none-yet` means that the policy for the role applies, but the cloud has no private image to confirm it. */
  readonly sees: 'all' | 'none-yet' | 'own' | undefined;
  /**
   * `not-create` and `not-modify` are the most that requests can show of Glance's policy, and the second includes the
   * first. `blocked` and `filtered` mean that an access rule rejects all writes, with and without the policy for the role.
   */
  readonly writes:
    | 'administer'
    | 'create'
    | 'modify'
    | 'not-create'
    | 'not-modify'
    | 'blocked'
    | 'filtered'
    | undefined;
}

export const ACCOUNT_ADVICE =
  'Follow "Create a read-only account" in docs/install.md: install its Glance policy, including context_is_admin, and restart Glance. The account must have no role other than "quarry". After changing its roles, recreate its application credential.';

const imageList = v.object({
  images: v.array(v.object({ id: v.optional(v.string()), owner: v.nullish(v.string()) })),
});

/** `probesWrites` also sends write requests, which cannot change anything even if the account is allowed to write. */
export async function probeAccount(
  request: RequestGlance,
  token: string,
  probesWrites: boolean,
): Promise<AccountProbe> {
  const send: RequestGlance = (path, options) =>
    request(path, { ...options, headers: { 'x-auth-token': token, ...options.headers } });
  const administration = await probeAdministration(send);
  if (administration === 200) {
    // A Glance that runs without authentication has no accounts at all.
    const isAdministrator = (await probeAdministration(request)) !== 200;
    return { sees: 'all', writes: isAdministrator ? 'administer' : undefined };
  }
  const [privateImages, namespaces] = await Promise.all([
    listImages(send, 'visibility=private&limit=100'),
    send('/v2/metadefs/namespaces?limit=1', {}),
  ]);
  // Every ordinary account that can list images can also list metadata definitions. The policy for the role denies it.
  const hasPolicy = namespaces.status === 403 || namespaces.status === 404;
  const owners = new Set(privateImages?.flatMap(({ owner }) => owner ?? [])).size;
  const sees = administration === 403 && privateImages ? visibilityOf(owners, hasPolicy) : undefined;
  if (!probesWrites) {
    // Reads alone reveal an administrator behind an access rule. See `probeWrites` for the header.
    const unfiltered: RequestGlance = (path) => send(path, { headers: { 'x-service-token': token } });
    const isAdministrator = administration === 401 && (await probeAdministration(unfiltered)) === 200;
    return { sees, writes: isAdministrator ? 'administer' : undefined };
  }
  const image = privateImages?.[0] ?? (await listImages(send, 'limit=1'))?.[0];
  const writes = await probeWrites(send, token, image?.id);
  return { sees, writes: writes === 'filtered' && hasPolicy ? 'blocked' : writes };
}

/** Returns the HTTP status of a read that only administrators are allowed. */
async function probeAdministration(send: RequestGlance): Promise<number> {
  const { status } = await send('/v2/tasks?limit=1', {});
  if (status !== 410) return status;
  // Glance 2027.1 has no tasks API. Its import details are also open to the service role, and its cache API answers an
  // administrator with 404 if caching is off, so only both together identify one.
  const details = await send('/v2/info/import/detail', {});
  if (details.status !== 200) return details.status;
  const cache = await send('/v2/cache', {});
  return cache.status === 404 ? 200 : cache.status;
}

async function listImages(send: RequestGlance, query: string) {
  const list = v.safeParse(imageList, (await send(`/v2/images?${query}`, {})).body);
  return list.success ? list.output.images : undefined;
}

/** An ordinary account sees the private images of one owner, whereas the read-only account owns no images. */
function visibilityOf(owners: number, hasPolicy: boolean): AccountProbe['sees'] {
  if (owners > (hasPolicy ? 0 : 1)) return 'all';
  return hasPolicy ? 'none-yet' : 'own';
}

/** An access rule names a method, so one request for each shows that the rule rejects it. */
const OTHER_WRITES = [
  ['DELETE', ''],
  ['PATCH', ''],
  ['PUT', '/file'],
  ['POST', '/members'],
] as const;

/** Sends invalid writes. Glance applies its policy first, so it reports the error only to an account that may write. */
async function probeWrites(
  send: RequestGlance,
  token: string,
  id: string | undefined,
): Promise<AccountProbe['writes']> {
  const write = async (method: Method, path: string, type: string, content?: unknown): Promise<number> => {
    const options = { method, headers: { 'content-type': type }, ...(!!content && { body: JSON.stringify(content) }) };
    const { status } = await send(path, options);
    if (status !== 401) return status;
    // By default, keystonemiddleware skips a credential's access rules if the request has any valid service token.
    return (await send(path, { ...options, headers: { ...options.headers, 'x-service-token': token } })).status;
  };
  // `min_ram` does not fit in its database column, and the ID is already in use.
  const created = await write('POST', '/v2/images', 'application/json', { id, min_ram: 2 ** 31 });
  if ([400, 409, 413].includes(created)) return 'create';
  if (created !== 401 && created !== 403) return undefined;
  if (created === 401) {
    // Image IDs are UUIDs, so these requests have no target.
    const statuses = await Promise.all(
      OTHER_WRITES.map(([method, path]) => write(method, `/v2/images/quarry-doctor${path}`, 'application/json')),
    );
    if (statuses.every((status) => status === 401)) return 'filtered';
  }
  if (id === undefined) return 'not-create';
  // The path is longer than a property name can be, so there is nothing to remove.
  const removal = [{ op: 'remove', path: `/${'quarry-doctor-'.padEnd(256, 'x')}` }];
  const patchType = 'application/openstack-images-v2.1-json-patch';
  const modified = await write('PATCH', `/v2/images/${encodeURIComponent(id)}`, patchType, removal);
  if (modified !== 409) return modified === 401 || modified === 403 ? 'not-modify' : 'not-create';
  // Glance 21 and 22 report the conflict before they apply the policy. The usage API identifies Glance 24 and later.
  return (await send('/v2/info/usage', {})).status === 404 ? 'not-create' : 'modify';
}

export function checkAccount({ sees, writes }: AccountProbe): readonly Finding[] {
  const reading = findingsOf('account');
  const writing = findingsOf('read-only');
  const notReadOnly = (reason: string): Finding =>
    writing.error(`the seeder's account is not read-only: ${reason}`, ACCOUNT_ADVICE);
  const ofReads = {
    all: reading.ok("the seeder's account sees the images of all projects"),
    'none-yet': reading.ok("the seeder's account has its own Glance policy, and sees no private images yet"),
    own: reading.warning(
      "the seeder's account does not appear to see other projects' snapshots. Without that access, every unshelve reads the entire snapshot from Glance",
      ACCOUNT_ADVICE,
    ),
  };
  const ofWrites = {
    administer: notReadOnly("Glance treats it as an administrator, who can delete any project's images"),
    create: notReadOnly('Glance allows it to create images'),
    modify: notReadOnly('Glance allows it to modify images'),
    filtered: notReadOnly("only its credential's access rule rejects writes, and Glance lacks the policy for its role"),
    'not-create': writing.ok("Glance does not let the seeder's account create images"),
    'not-modify': writing.ok("Glance does not let the seeder's account create images or modify their metadata"),
    blocked: [
      writing.ok("Glance rejects the seeder's requests to create, modify, upload and delete images"),
      findingsOf('access-rule').ok("Glance enforces the credential's access rule, even with a service token"),
    ],
  };
  return [sees ? ofReads[sees] : [], writes ? ofWrites[writes] : []].flat();
}

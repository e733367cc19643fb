import type { Caller } from '@quarry/gateway';
import type { Waiting } from '@quarry/runtime';

const TOKENS = ['x-auth-token', 'x-service-token'];

export type NovaApi = ReturnType<typeof createNovaApi>;

/** Asks with the tokens of the download, which Nova on this host has sent. */
export function createNovaApi({ url }: { readonly url: string }) {
  const base = url.replace(/\/+$/, '');
  const get = async (path: string, headers: Readonly<Record<string, string>>, { signal }: Waiting) => {
    try {
      return await fetch(`${base}${path}`, { headers, redirect: 'error', ...(signal && { signal }) });
    } catch (cause) {
      signal?.throwIfAborted();
      throw new Error(`Nova does not answer at ${base}. Check unshelve.nova`, { cause });
    }
  };
  return {
    /**
     * The image from which an instance is started. Only Nova sets it. The properties of an image prove nothing: a user who
     * makes an image can write any instance into them.
     */
    async imageOf(instance: string, { headers }: Caller, waiting: Waiting): Promise<string | undefined> {
      const tokens = Object.entries(headers).filter(([name]) => TOKENS.includes(name));
      const response = await get(`/servers/${instance}`, Object.fromEntries(tokens), waiting);
      if (!response.ok) {
        await response.body?.cancel();
        throw new Error(`Nova does not show the instance (HTTP ${response.status})`);
      }
      const { server } = (await response.json()) as { readonly server?: { readonly image?: { readonly id?: string } } };
      return server?.image?.id;
    },
    /** Rejects if nothing answers at this URL. */
    async check(waiting: Waiting): Promise<void> {
      await (await get('', {}, waiting)).body?.cancel();
    },
  };
}

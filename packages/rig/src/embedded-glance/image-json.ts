/** Image metadata as returned by Glance. */
export type ImageJson = Record<string, unknown> & { readonly id: string; size: number | null };

/** Creates the metadata for an image whose data has not been uploaded yet. `atMs` is Unix time. */
export function newRecord(id: string, atMs: number, properties: Readonly<Record<string, unknown>>): ImageJson {
  const at = new Date(atMs).toISOString().replace(/\.\d+Z$/, 'Z');
  const own = { id, self: `/v2/images/${id}`, file: `/v2/images/${id}/file`, schema: '/v2/schemas/image' };
  const state = { status: 'queued', size: null, checksum: null, os_hash_algo: null, os_hash_value: null };
  const defaults = { protected: false, min_ram: 0, min_disk: 0, os_hidden: false, tags: [] };
  return { ...defaults, created_at: at, updated_at: at, ...state, ...properties, ...own };
}

export function activate(record: ImageJson, size: number, sha512: string): void {
  Object.assign(record, { status: 'active', size, os_hash_algo: 'sha512', os_hash_value: sha512 });
}

// The steps of a shelve and an unshelve. These functions reject if Quarry does not take the fast path.
import { randomUUID } from 'node:crypto';
import { readdir, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { createImageClient, type ImageClient, type ImageTransfer } from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import { qcow2Of, type Disk } from './disks.ts';
import { TOKEN, type Image } from './glance.ts';
import { waitFor, type Host, type Site } from './topology.ts';

const clientOf = (host: Host): ImageClient => createImageClient(host.node().url, TOKEN, { isBrief: true });
const instanceOf = ({ record }: Image): string => String(record.instance_uuid);

export async function shelve({ glance, baseImage }: Site, host: Host, disk: Disk, options: Abortable): Promise<Image> {
  const fields = { image_type: 'snapshot', instance_uuid: randomUUID(), base_image_ref: baseImage };
  const image = glance.create(qcow2Of(disk), { name: 'server-shelved', ...fields });
  glance.shelving.set(fields.instance_uuid, baseImage);
  await clientOf(host).upload(image.id, image.content.read(), options);
  return image;
}

export function diskPathOf({ nova }: Host, image: Image): string {
  return nova.diskOf(instanceOf(image));
}

/** Performs Nova's steps of an unshelve, up to the point where the guest could start. */
export async function unshelve(
  { glance, baseImage }: Site,
  host: Host,
  image: Image,
  { signal }: Abortable,
): Promise<void> {
  glance.shelving.delete(instanceOf(image));
  const slowPath = new AbortController();
  const onProgress = (): void => slowPath.abort(new Error('the gateway sent image data instead of preparing the disk'));
  const transfer: ImageTransfer = async (id, part) => {
    if (id !== image.id) throw new Error("Quarry did not write the base image's base file");
    const options = { signal: AbortSignal.any([signal, slowPath.signal]), onProgress };
    await clientOf(host)
      .download(id, part, options)
      .finally(() => slowPath.signal.throwIfAborted());
  };
  const disk = await host.nova.createDirectory(instanceOf(image));
  const { isPrepared } = await host.nova.spawn({ disk, image: image.id, baseImage }, transfer, { signal });
  if (!isPrepared) throw new Error('Quarry did not prepare the disk');
}

/** Deletes the files that an unshelve created in Nova's instances directory, except the base image's base file. */
export async function destroy(host: Host, image: Image, options: Abortable): Promise<void> {
  const directory = dirname(diskPathOf(host, image));
  // Wait for the disk writer to remove its marker files. If the files disappeared earlier, it would assume that Nova
  // had failed. The `.quarry-idle` marker stays for as long as the link to the lazy file.
  await waitFor(async () => {
    const names = [...(await readdir(directory)), ...(await readdir(dirname(host.baseFile)))];
    return names.find((name) => name.includes('.quarry') && !name.endsWith('.quarry-idle'));
  }, options);
  await rm(host.nova.baseFileOf(image.id));
  await host.nova.destroy(instanceOf(image));
}

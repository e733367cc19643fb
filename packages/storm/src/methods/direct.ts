import { curlArguments, unshelveRequests } from '@quarry/rig';
import type { DownloadMethod } from '../download-method.ts';
import { createHostClients, faultOnHosts, shelveFromHost } from './host-clients.ts';

/**
 * The baseline without Quarry. Nova always downloads entire images, even if the host already holds some of their
 * chunks.
 */
export function createDirect(): DownloadMethod {
  return {
    name: 'direct',
    about: 'every host downloads the entire image from Glance over HTTP, as stock Nova does',
    needs: ['curl'],
    async prepare(context) {
      const { glance, network } = context;
      const clients = createHostClients(network.hosts);
      return {
        async unshelve({ host, image }, file, options) {
          const id = glance.requireId(image);
          // Nova retries three times if Glance is busy ([glance] num_retries).
          const args = curlArguments(unshelveRequests(id), { url: glance.url, token: glance.token, file, retries: 3 });
          await clients.ensureImage(
            { host, image, file },
            () => clients.run(host, ['curl', ...args], options),
            options,
          );
        },
        shelve: (shelve, options) => shelveFromHost(context, clients, shelve, options),
        fault: (fault) => faultOnHosts(context, clients, fault),
        processes: () => [],
        stats: async () => ({}),
      };
    },
  };
}

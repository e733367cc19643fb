import type { Contestant } from '../contestant.ts';
import { curlArguments, unshelveRequests } from '../glance/nova-requests.ts';
import { createHostClients, faultOnHosts, shelveFromHost } from './host-clients.ts';

/**
 * The baseline without Quarry. Nova always downloads entire images, even if the host already holds some of their
 * chunks.
 */
export function createDirect(): Contestant {
  return {
    name: 'direct',
    about: 'every host downloads the entire image from Glance over HTTP, as stock Nova does',
    needs: ['curl'],
    async prepare(stage) {
      const { glance, network } = stage;
      const clients = createHostClients(network.hosts);
      return {
        async unshelve({ host, image }, file, options) {
          const id = glance.requireId(image);
          // Nova retries three times if Glance is busy ([glance] num_retries).
          const words = curlArguments(unshelveRequests(id), { url: glance.url, token: glance.token, file, retries: 3 });
          await clients.bring({ host, image, file }, () => clients.run(host, ['curl', ...words], options), options);
        },
        shelve: (shelve, options) => shelveFromHost(stage, clients, shelve, options),
        fault: (fault) => faultOnHosts(stage, clients, fault),
        processes: () => [],
        account: async () => ({}),
      };
    },
  };
}

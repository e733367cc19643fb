/** Shows lazy files to hypervisors through FUSE: `quarry files` to Nova, and `quarry mount` to all others. */
import { badOption } from '../../cli/cli-error.ts';
import { examples } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { duration } from '../../config/value-kind.ts';
import { textOf } from '../../control/control-call.ts';
import type { Feature } from '../../node/node.ts';
import { freeMounted, openMounted } from './api.ts';

export const mount: Feature = {
  name: 'mount',
  addCommands,
  async open(node) {
    const { createMountedFiles } = await import('./mounted-files.ts');
    const { reportView } = await import('./find-disk.ts');
    const files = createMountedFiles(node);
    node.serve(openMounted, ({ args, signal }) => {
      const request = { image: textOf(args, 'image'), path: textOf(args, 'path'), timeoutMs: Number(args.timeoutMs) };
      const lastName = args.lastName === undefined ? undefined : textOf(args, 'lastName');
      return files.open({ ...request, lastName }, { signal });
    });
    node.serve(freeMounted, ({ args }) => files.free(textOf(args, 'path')));
    node.memberReports.provide('view', (query) => reportView(node, query), { isForAll: true });
    node.onStart(() => files.sweep());
  },
};

const MOUNT_HELP = `
QEMU writes to an overlay: qemu-img create -f qcow2 -F raw -b /srv/base.raw vm.qcow2
The path keeps this version of the image, also while it is not mounted. That ends when you
run "quarry free-mount", or mount another image there.
The umask, chown and chmod decide who can read the disk, as for an ordinary file.
In a service like that of the second example, guests only pause when this command restarts.`;
const MOUNT_EXAMPLES = [
  'quarry mount debian-12 /srv/base.raw',
  'systemd-run -p Restart=always -p FileDescriptorStoreMax=2 quarry mount debian-12 /srv/base.raw',
];

function addCommands(cli: Cli): void {
  const mountCommand = cli.program
    .command('mount')
    .argument('<image>', 'Name, id or first characters of the id')
    .argument('<path>', 'Where the raw disk appears, read-only, until Ctrl-C. Needs root')
    .description('Use an image as a disk while it still downloads')
    .option('--timeout <duration>', 'A read fails if no host sends its bytes within this time', '24h')
    .addHelpText('after', `${MOUNT_HELP}\n${examples(...MOUNT_EXAMPLES)}`);
  cli.run(mountCommand, async (session, { timeout }: { timeout: string }, [image = '', path = '']) => {
    const timeoutMs = duration.parse(timeout) ?? 0;
    if (!(timeoutMs >= 1 && timeoutMs < Infinity)) throw badOption('--timeout', timeout, duration.description);
    const { mountImage } = await import('./commands.ts');
    await mountImage(session, { image, path, timeoutMs });
  });
  const freeCommand = cli.program
    .command('free-mount')
    .argument('<path>', 'A path that "quarry status" lists as kept')
    .description('Delete the disk that an ended mount keeps, when no overlay needs it any more')
    .addHelpText('after', examples('sudo quarry free-mount /srv/base.raw', 'sudo quarry free-mount base.raw --json'));
  cli.run(freeCommand, async (session, _flags, [path = '']) => {
    const { freeMount } = await import('./commands.ts');
    await freeMount(session, path);
  });
  const filesCommand = cli.program
    .command('files')
    .description('Serve the lazy base files of Nova, as root')
    .option('--user <name>', 'User of the daemon. Default: the owner of its data directory')
    .addHelpText('after', examples('systemctl enable --now quarry-files', 'sudo quarry files'));
  const serve = async (session: Session, { user }: { readonly user?: string }): Promise<void> => {
    const { serveFiles } = await import('./commands.ts');
    await serveFiles(session, user);
  };
  cli.run(filesCommand, serve, { hasAllSettings: true });
}

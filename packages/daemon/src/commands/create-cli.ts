import type { Waiting } from '@quarry/runtime';
import type { Command } from 'commander';
import { configKeys } from '../catalogue.ts';
import type { Cli, CliContext, Names, Session } from '../cli/feature-cli.ts';
import { showNames } from '../control/control-api.ts';
import type { ControlCall } from '../control/control-call.ts';
import type { ControlClient } from '../control/control-client.ts';
import type { Progress, Progressing } from '../daemon.ts';
import { loadConfig } from '../load-config.ts';
import { addClientFlags, clientOf, isRemote } from './client-of.ts';
import { addConfigFlags, clientKeys, configOf, flagsOf } from './config-flags.ts';
import { runNode } from './daemons.ts';
import { withDaemon } from './with-daemon.ts';

export function createCli(program: Command, context: CliContext): Cli {
  const { signal } = context;
  const cli: Cli = {
    program,
    run(command, action, { hasAllSettings, settings = [], worksOffline, mayCreate = false, isLocalOnly } = {}) {
      const addFlags = isLocalOnly ? addConfigFlags : addClientFlags;
      const keys = hasAllSettings ? configKeys : [...clientKeys, ...settings];
      addFlags(command, keys, ['node.dataDirectory', ...settings]).action(async () => {
        const terminal = context.terminal();
        const usual = { signal, onProgress: (progress: Progress) => terminal.progress(progress) };
        const act = async (connect: () => Promise<ControlClient>): Promise<void> => {
          const send = async <Result, Args extends object>(
            call: ControlCall<Result, Args>,
            args: Args = {} as Args,
            options: Waiting & Progressing = {},
          ) => (await connect()).call(call, args, { ...usual, ...options });
          const names = async (): Promise<Names> => {
            const { images, hosts } = await send(showNames);
            return { image: (id) => images[id] ?? id, host: (peer) => hosts[peer] || peer };
          };
          const session: Session = {
            ...context,
            send,
            names,
            isRemote: isRemote(command),
            config: () => configOf(command),
            flags: () => flagsOf(command),
            terminal,
            sendToStore: <Result, Args extends object>(
              call: ControlCall<Result, Args>,
              args: Args = {} as Args,
              options: Waiting & Progressing = {},
            ) =>
              withDaemon(configOf(command), context, { isLocal: true, command }, (client) =>
                client.call(call, args, { ...usual, ...options }),
              ),
            runNode: (file) => runNode(() => loadConfig({ file }), context),
          };
          await action(session, command.opts(), command.args);
        };
        await (worksOffline
          ? withDaemon(configOf(command), context, { isLocal: true, mayCreate, command }, (client) =>
              act(async () => client),
            )
          : act(() => clientOf(command)));
      });
    },
    ask(command, request, toText, check, flags) {
      const action = async (session: Session, options: Parameters<typeof toText>[1], args: readonly string[]) => {
        const { send, names, terminal } = session;
        const result = await request(send, options, args);
        const text = terminal.isJson ? '' : await toText(result, options, names);
        terminal.result(result, () => text);
        check?.(result, options);
      };
      cli.run(command, action, flags);
    },
  };
  return cli;
}

// CI uses a fixed seed, so that a commit can fail only because of its own changes. Other runs use a random seed.
import { configureGlobal } from 'fast-check';

const CI_SEED = 1;

if (process.env.CI) configureGlobal({ seed: CI_SEED });

"""Where tests/lib/install-deps puts the libraries that the bindings' users get."""

import os

from harness import ROOT

JNA = os.environ.get("KHO_TOOLS", ROOT + "/build-tools") + "/jna/jna.jar"

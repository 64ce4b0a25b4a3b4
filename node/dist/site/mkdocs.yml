# The settings of node/dist/build-site. hooks.py adds the guides from their places in the source tree.
site_name: kho
docs_dir: assets
use_directory_urls: false
hooks: [hooks.py]
extra_css: [site.css]
theme:
  name: material
  font: false # The theme would load its fonts from another server.

# A directory stands for its README.md, and the pages below it in the order in which that links to them.
nav:
  - Overview: README.md
  - For developers: client/doc/
  - Python, Go and Java: client/bindings/
  - For admins: node/doc/
  - Security: SECURITY.md
  - Benchmarks: bench/README.md
  - Architecture: ARCHITECTURE.md
  - Invariants: INVARIANTS.md
  - Glossary: GLOSSARY.md
  - Contributing: CONTRIBUTING.md
  - Tests: tests/
  - Changelog: CHANGELOG.md

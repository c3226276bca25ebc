#!/usr/bin/env bash
# Publishes dist/staged: a release on GitHub, the image and the npm package. After a failure, run it again: it completes
# what is missing, and replaces nothing of a public release. See docs/design/releases.md.
set -euo pipefail
CDPATH='' cd "$(dirname "$0")/../.."
: "${GITHUB_SERVER_URL:?}" "${GITHUB_REPOSITORY:?}" "${GITHUB_REF:?}" "${GITHUB_ACTOR:?}" "${GH_TOKEN:?}"
: "${GH_CONTAINER_REGISTRY:?set this variable to the host of the container registry of GitHub}"
export GH_REPO=$GITHUB_REPOSITORY

field() { sed -n "s/^  \"$1\": \"\([^\"]*\)\".*/\1/p" package.json; }
version=$(field version)
package=$(field name)@$version
tag=v$version
# The name of an image cannot have capitals.
image=$GH_CONTAINER_REGISTRY/${GITHUB_REPOSITORY,,}
address=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$tag
staged=$PWD/dist/staged
tarball=$(echo "$staged"/assets/*.tgz)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

main() {
  check_staged
  inspect_release
  inspect_npm
  inspect_image

  # npm never takes a version twice, so it follows the uploads. The names that users look for come last.
  [ "$release" = public ] || upload_draft
  [ "$has_image" = true ] || push_images
  [ "$needs_npm" = false ] || publish_to_npm
  [ "$has_image" = true ] || name_image
  [ "$release" = public ] || gh release edit "$tag" --notes-file "$work/notes.md" --draft=false --latest="$is_latest"
  echo "Published $GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/tag/$tag"
}

refuse() {
  printf 'Cannot publish %s: %s\nThis run has changed nothing.\n' "$tag" "$1" >&2
  exit 1
}

check_staged() {
  [ "$GITHUB_REF" = "refs/tags/$tag" ] || refuse "this run is for $GITHUB_REF"
  (cd "$staged/assets" && sha256sum --check --quiet SHA256SUMS) || refuse "the staged files do not match SHA256SUMS"
  grep -qxF "release='$address'" "$staged/assets/install.sh" || refuse "the files were not staged for $address"
  while read -r target; do
    cmp -s "$staged/tried/$target" "$staged/assets/SHA256SUMS" ||
      refuse "$target has not passed with these files. On its platform, run: sh tools/release/try.sh $target"
  done <"$staged/targets"
  # An old run can be repeated after its tag was moved.
  commit=$(gh api "repos/$GH_REPO/commits/tags/$tag" --jq .sha)
  [ "$commit" = "$(git rev-parse HEAD)" ] || refuse "the tag has moved to $commit"
}

# Sets $release and $is_latest. A fix for an older series must not become the latest release.
inspect_release() {
  gh api --paginate "repos/$GH_REPO/releases" --jq '.[] | "\(.tag_name) \(if .draft then "draft" else "public" end)"' >"$work/releases"
  release=$(awk -v tag="$tag" '$1 == tag { print $2 }' "$work/releases" | sort | tail -n 1)
  newest=$({ echo "$tag" && sed -n 's/^\(v[0-9.]*\) public$/\1/p' "$work/releases"; } | sort -V | tail -n 1)
  if [ "$newest" = "$tag" ]; then is_latest=true; else is_latest=false; fi
  [ "$release" = public ] || return 0
  gh release download "$tag" --pattern SHA256SUMS --dir "$work" ||
    refuse "the release is public, but its SHA256SUMS cannot be read. If it has none, first run: gh release edit $tag --draft"
  cmp -s "$work/SHA256SUMS" "$staged/assets/SHA256SUMS" || refuse "the release is public with other files. Release a new version"
}

# Sets $needs_npm.
inspect_npm() {
  needs_npm=false
  [ "${SKIP_NPM:-}" != true ] || return 0
  [ -z "${NPM_TOKEN:-}" ] || use_npm_token
  published=$(npm view "$package" dist.integrity 2>"$work/error") || grep -q E404 "$work/error" ||
    refuse "npm does not tell whether it has $package: $(cat "$work/error")"
  if [ -z "$published" ]; then
    needs_npm=true
    [ -n "${NPM_TOKEN:-}" ] || check_package_exists
  elif [ "$published" != "sha512-$(openssl dgst -sha512 -binary "$tarball" | openssl base64 -A)" ]; then
    refuse "npm has $package with other contents. Release a new version"
  fi
}

# Trusted publishing cannot create a package. Once npm has the staged tarball, another run publishes the rest.
check_package_exists() {
  npm view "$(field name)" name >/dev/null 2>"$work/error" && return
  grep -q E404 "$work/error" || refuse "npm does not tell whether it has $(field name): $(cat "$work/error")"
  refuse "npm has no package $(field name) yet, and a workflow cannot create one. On your machine, run:
  gh run download ${GITHUB_RUN_ID:-RUN} --repo $GH_REPO --name staged --dir staged
  npm login && npm publish ./staged/assets/${tarball##*/} --access public
Then name release.yml as the package's trusted publisher on npm, and choose \"Re-run failed jobs\"."
}

# npm takes a token only for a named registry. It expands the variable itself, so the token is in no file.
use_npm_token() {
  registry=$(npm config get registry)
  registry=${registry%/}/
  printf '%s\n' "registry=$registry" "${registry#*:}:_authToken=\${NPM_TOKEN}" >"$work/npmrc"
  export npm_config_userconfig=$work/npmrc
}

# Sets $has_image. Two builds of an image differ, so it is final only once the release is public.
inspect_image() {
  has_image=false
  docker login "$GH_CONTAINER_REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
  [ "$release" = public ] || return 0
  if docker buildx imagetools inspect "$image:$version" >/dev/null 2>"$work/error"; then
    has_image=true
  elif ! grep -q 'not found' "$work/error"; then
    refuse "the registry does not tell whether it has $image:$version: $(cat "$work/error")"
  fi
}

upload_draft() {
  notes >"$work/notes.md"
  [ "$release" = draft ] || gh release create "$tag" --draft --verify-tag --title "Carillon $version" --notes-file "$work/notes.md"
  # The checksums go last, because a later run takes them as proof that all files are there.
  mapfile -t files < <(find "$staged/assets" -type f ! -name SHA256SUMS | sort)
  gh release upload "$tag" --clobber "${files[@]}"
  gh release upload "$tag" --clobber "$staged/assets/SHA256SUMS"
}

notes() {
  local from_npm=$package
  [ "${SKIP_NPM:-}" != true ] || from_npm=$address/${tarball##*/}
  cat <<END
| For | Install with |
| --- | --- |
| Linux, macOS | \`curl -fsSLO $address/install.sh && sh install.sh\` |
| Windows | \`curl.exe -fsSLO $address/install.ps1; powershell -ExecutionPolicy Bypass -File install.ps1\` |
| Node, Bun, Deno | \`npm install $from_npm\` |
| Docker | \`docker run -p 127.0.0.1:4100:4100 $image:$version dev\` |
| Containers | \`carillon deploy kubernetes --image $image:$version\` |

END
  cat "$staged/changes.md"
}

push_images() {
  for processor in x64 arm64; do
    docker load --input "$staged/tried/image-$processor.tar"
    docker tag "carillon-staged:$processor" "$image:$version-$processor"
    docker push "$image:$version-$processor"
  done
}

publish_to_npm() {
  local flags=(--access public)
  [ "$is_latest" = true ] || flags+=(--tag "series-${version%.*}")
  npm publish "$tarball" "${flags[@]}"
}

name_image() {
  local flags=(--tag "$image:$version")
  [ "$is_latest" = false ] || flags+=(--tag "$image:latest")
  docker buildx imagetools create "${flags[@]}" "$image:$version-x64" "$image:$version-arm64"
}

main

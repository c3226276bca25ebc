<#
Installs carillon on Windows: picks the archive for this machine, verifies its checksum, and tries the program
before it takes the place of an older one. Changes nothing outside one folder, and needs no administrator.

    powershell -ExecutionPolicy Bypass -File install.ps1 [-To FOLDER] [-Release ADDRESS]

-To       folder for the program (default: .local\bin in your home folder)
-Release  where the archives and SHA256SUMS are: an http(s):// or file:// address, or a folder
#>
# Without this, a misspelled flag would be ignored.
[CmdletBinding()]
param(
  [string] $To = (Join-Path $HOME ".local\bin"),
  # The copy that is published with a release has its address here.
  [string] $Release = ""
)

# In a checkout, what `npm run release` has made. In a parameter's default, Windows PowerShell 5.1 has no $PSScriptRoot.
if (-not $Release) { $Release = [IO.Path]::Combine($PSScriptRoot, "dist", "release") }

# An error ends the script, also where PowerShell would only print it and go on.
$ErrorActionPreference = "Stop"
# Windows PowerShell 5 draws a bar for each block, which slows a download down many times.
$ProgressPreference = "SilentlyContinue"

# Files are handled through .NET. Several cmdlets take brackets in a path for a pattern, and Windows PowerShell 5 cannot
# load Get-FileHash and Expand-Archive if PowerShell 7 has started it.
Add-Type -AssemblyName System.IO.Compression.FileSystem

# Prints what happened and what to do about it.
function Stop-Install([string] $What, [string] $Next) {
  [Console]::Error.WriteLine("x $What")
  [Console]::Error.WriteLine("  try: $Next")
  exit 1
}

# Puts a file of the release into $Work.
function Get-ReleaseFile([string] $Name) {
  $target = Join-Path $Work $Name
  try {
    if ($Release -match "^https?://") {
      $response = Invoke-WebRequest -UseBasicParsing -Uri "$($Release.TrimEnd('/'))/$Name"
      [IO.File]::WriteAllBytes($target, $response.RawContentStream.ToArray())
    } else {
      $folder = if ($Release -match "^file:") { ([Uri] $Release).LocalPath } else { $Release }
      [IO.File]::Copy((Convert-Path -LiteralPath (Join-Path $folder $Name)), $target)
    }
  } catch {
    Stop-Install "Cannot get $Name from ${Release}: $($_.Exception.Message)" ".\install.ps1 -Release ADDRESS   (of another release, or a folder)"
  }
}

# The process's own variable is wrong under emulation: on ARM, a PowerShell that Git Bash has started reports AMD64.
$processor = [Environment]::GetEnvironmentVariable("PROCESSOR_ARCHITECTURE", "Machine")
if (-not $processor) { $processor = $env:PROCESSOR_ARCHITECTURE }
$platform = switch ($processor) {
  "AMD64" { "windows-x64" }
  "ARM64" { "windows-arm64" }
  default {
    Stop-Install "Cannot install carillon here: there is no executable for Windows on $processor" `
      "run it from its source, with Node 26 or later: npm ci; npx bun edge/main.ts dev"
  }
}
$archive = "carillon-$platform.zip"

try {
  $To = $ExecutionContext.SessionState.Path.GetUnresolvedProviderPathFromPSPath($To)
  $installed = Join-Path $To "carillon.exe"
  if ([IO.Directory]::Exists($installed)) {
    Stop-Install "Cannot install carillon as ${installed}: there is a folder of that name" ".\install.ps1 -To ANOTHER-FOLDER"
  }
  $Work = [IO.Directory]::CreateDirectory((Join-Path $To ".carillon.$PID")).FullName
} catch {
  Stop-Install "Cannot write to ${To}: $($_.Exception.GetBaseException().Message)" ".\install.ps1 -To ANOTHER-FOLDER"
}

# `finally` runs after `exit` and after Ctrl-C too.
try {
  Get-ReleaseFile "SHA256SUMS"
  $line = Get-Content -LiteralPath (Join-Path $Work "SHA256SUMS") | Where-Object { $_ -match "^[0-9a-f]{64}  $([regex]::Escape($archive))$" }
  if (-not $line) {
    Stop-Install "Cannot install carillon: the release at $Release has no $archive" ".\install.ps1 -Release ANOTHER-ADDRESS"
  }
  Get-ReleaseFile $archive
  $hash = [Security.Cryptography.SHA256]::Create().ComputeHash([IO.File]::ReadAllBytes((Join-Path $Work $archive)))
  $found = [BitConverter]::ToString($hash).Replace("-", "")
  if ($found -ne $line.Substring(0, 64)) {
    Stop-Install "Cannot use ${archive}: its checksum is not the one in SHA256SUMS, so that it is incomplete or was changed" `
      "run this script again; if that does not help, tell whoever publishes $Release"
  }

  try {
    [IO.Compression.ZipFile]::ExtractToDirectory((Join-Path $Work $archive), $Work)
  } catch {
    Stop-Install "Cannot unpack ${archive}: $_" "make room on the disk of $To, then run this script again"
  }
  $program = Join-Path $Work "carillon-$platform\carillon.exe"
  try { $version = & $program --version } catch { $version = $null }
  if (-not $version -or $LASTEXITCODE -ne 0) {
    Stop-Install "Cannot start carillon on this machine, so it was not installed" `
      "run it from its source, with Node 26 or later: npm ci; npx bun edge/main.ts dev"
  }
  try {
    Move-Item -Force -LiteralPath $program -Destination $installed
  } catch {
    Stop-Install "Cannot replace ${installed}: $_" "stop carillon if it is running, then run this script again"
  }
} finally {
  Remove-Item -Recurse -Force -LiteralPath $Work -ErrorAction SilentlyContinue
}

Write-Output "carillon $version is now $installed ($platform, checksum verified)"
if (($env:Path -split ";") -notcontains $To) {
  Write-Output "$To is not in your Path. Type this for the current window, and for all new ones:"
  Write-Output "  `$env:Path = `"$To;`$env:Path`""
  Write-Output "  [Environment]::SetEnvironmentVariable('Path', `"$To;`" + [Environment]::GetEnvironmentVariable('Path', 'User'), 'User')"
}
Write-Output "Next: carillon dev"

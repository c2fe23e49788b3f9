-- Sums as on paper: 0.1 + 0.2 is 0.3. A number is a whole one and the digits behind its point.

local M <const> = {}

local DIGITS_MAX <const> = 18 -- that a whole number always holds

--- An exact decimal number.
---@class myco.decimal
---@field [1] integer All digits of the number, without the decimal point.
---@field [2] integer Number of digits after the decimal point.

M.ZERO = { 0, 0 } ---@type myco.decimal

-- Piece by piece: one pattern for all would try each way to share the digits out.
local function split(digits)
  local sign, whole, part, rest = digits:match "^%s*([+-]?)(%d*)%.?(%d*)(.*)"
  local power, behind = rest:match "^[eE]([+-]?%d+)(.*)"
  if whole == "" and part == "" or (behind or rest):find "%S" then return nil end
  return sign, whole, part, power or "0"
end

--- nil: it is no number, or has more digits than are held.
---@param digits string "-12.50", "3e2"
---@return myco.decimal?
function M.read(digits)
  local sign, whole, part, power = split(digits)
  if not sign then return nil end
  local all, zeros = (whole .. part):gsub("^0+", ""):match "^(.*[1-9])(0*)"
  if not all then return M.ZERO end
  local shift = math.tointeger(tonumber(power))
  if not shift then return nil end
  local scale = #part - #zeros - shift
  if scale < 0 and scale >= -DIGITS_MAX then all, scale = all .. ("0"):rep(-scale), 0 end
  if #all > DIGITS_MAX or scale > DIGITS_MAX or scale < 0 then return nil end
  return { math.tointeger(tonumber(sign == "-" and "-" .. all or all)), scale }
end

-- With more digits behind the point; nil: there is no room.
local function widen(number, scale)
  local factor = math.tointeger(10 ^ (scale - number[2]))
  local wide = number[1] * factor
  return wide // factor == number[1] and math.abs(number[1]) < math.maxinteger // factor and wide or nil
end

--- nil: it has more digits than are held.
---@param a myco.decimal
---@param b myco.decimal
---@return myco.decimal?
function M.add(a, b)
  local scale = math.max(a[2], b[2])
  local first, second = widen(a, scale), widen(b, scale)
  if not first or not second then return nil end
  local sum = first + second
  if (first < 0) == (second < 0) and (sum < 0) ~= (first < 0) then return nil end
  return { sum, scale }
end

---@param number myco.decimal
---@return string
function M.text(number)
  local digits, scale = ("%d"):format(math.abs(number[1])), number[2]
  if scale > 0 then
    digits = ("0"):rep(scale + 1 - #digits) .. digits
    digits = digits:sub(1, -scale - 1) .. "." .. digits:sub(-scale)
    digits = digits:gsub("%.?0+$", "")
  end
  return (number[1] < 0 and "-" or "") .. digits
end

return M
